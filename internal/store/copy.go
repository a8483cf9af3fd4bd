package store

import (
	"archive/zip"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/google/renameio/v2"

	"github.com/nearcast/nearcast/internal/file"
)

// Save writes all files into one ZIP archive. So a crash leaves the old version or the new one, damage is noticed, and an operator can unpack it.
func (f Files) Save(path string) error {
	out, err := renameio.NewPendingFile(path, renameio.WithTempDir(filepath.Dir(path)), renameio.WithStaticPermissions(0o600))
	if err != nil {
		return err
	}
	defer out.Cleanup()
	archive := zip.NewWriter(out)
	for _, name := range slices.Sorted(maps.Keys(f)) {
		w, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Store})
		if err == nil {
			_, err = io.WriteString(w, f[name])
		}
		if err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return out.CloseAtomicallyReplace()
}

// ReadCopy reads what Save wrote. It also returns the user who owns the archive, because this user could have written anything into it. It follows no link.
func ReadCopy(path string) (f Files, owner int, err error) {
	in, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, 0, err
	}
	defer in.Close()
	info, err := in.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = file.ErrNotRegular
	}
	if err == nil {
		f, err = unpack(in, info.Size())
	}
	if err != nil {
		return nil, 0, fmt.Errorf("%s: %w", path, err)
	}
	return f, int(info.Sys().(*syscall.Stat_t).Uid), nil
}

func unpack(in io.ReaderAt, size int64) (Files, error) {
	archive, err := zip.NewReader(in, size)
	if err != nil {
		return nil, err
	}
	all, left := Files{}, uint64(maxBytes)
	for _, f := range archive.File {
		if f.UncompressedSize64 > left { // the reader refuses more than this size
			return nil, fmt.Errorf("more than %d bytes", maxBytes)
		}
		left -= f.UncompressedSize64
		r, err := f.Open()
		if err != nil {
			return nil, err
		}
		var text strings.Builder
		_, err = io.Copy(&text, r)
		if err := errors.Join(err, r.Close()); err != nil {
			return nil, err
		}
		all[f.Name] = text.String()
	}
	return all, nil
}
