package zones

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// A zone in a store has the same content as on disk, and includes nothing from outside of its folder.
func TestReadStored(t *testing.T) {
	files := fstest.MapFS{
		"z/main":  {Data: []byte("@ 60 TXT (\n$INCLUDE no )\n$include sub/a ; comment\n")},
		"z/sub/a": {Data: []byte("$INCLUDE \"../b\" b\n")},
		"z/b":     {Data: []byte("@ 60 A 192.0.2.1\n")},
		"z/up":    {Data: []byte("$INCLUDE ../other\n$INCLUDE /other\n")},
		"other":   {Data: []byte("@ 60 A 192.0.2.2\n")},
	}
	read := func(name string) (string, error) { text, err := fs.ReadFile(files, name); return string(text), err }
	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	c, onDisk := ReadStored(read, "z/main", "test."), ReadContent(filepath.Join(dir, "z/main"), "test.")
	if !c.IsGood() || len(c.records) != 2 || !bytes.Equal(c.Sum(), onDisk.Sum()) {
		t.Errorf("%v, %v", c.err(), c.records)
	}
	found := []string{"z/main"}
	for i := 0; i < len(found); i++ {
		found = append(found, Includes(found[i], string(files[found[i]].Data))...)
	}
	if !slices.Equal(found, c.Files()) {
		t.Errorf("Includes finds %v, the reader %v", found, c.Files())
	}
	if err := ReadStored(read, "z/up", "test.").err(); err == nil || strings.Count(err.Error(), "outside of the folder") != 2 {
		t.Error(err)
	}
}
