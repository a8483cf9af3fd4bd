package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"
)

// settle is the time between a change and the check of the files, because editors and copy programs write in several
// steps.
const settle = 200 * time.Millisecond

// A watcher tells when files must be read again: after a change, and on SIGHUP. It watches their folders, because files
// are usually replaced and not written. After an event it checks the files themselves, because links may lead to other
// folders.
type watcher struct {
	notify  *fsnotify.Watcher
	hup     <-chan os.Signal
	changed chan string
	watch   chan filesRead
	stop    context.CancelFunc
	done    chan struct{} // closed when run ends
	log     *slog.Logger
}

// hangUps returns a channel that gets a token for each SIGHUP, which requests a reload. Call it before the first file
// is read, so that a signal during the start is not lost.
func hangUps() <-chan os.Signal {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	return hup
}

// watchFiles watches files for changes since they were read, until Close. hup has a token for each requested reload; it
// may be nil.
func watchFiles(read filesRead, hup <-chan os.Signal, log *slog.Logger) (*watcher, error) {
	n, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, fmt.Errorf("files cannot be watched: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	w := &watcher{
		notify: n, hup: hup, changed: make(chan string, 1), watch: make(chan filesRead, 1),
		stop: stop, done: make(chan struct{}), log: log,
	}
	w.warnOf(w.folders(read.files))
	go w.run(ctx, read)
	return w, nil
}

// Close stops the watcher.
func (w *watcher) Close() {
	w.stop()
	<-w.done
}

// Changed returns a channel. It has the reason for a reload if there was one since the last receive.
func (w *watcher) Changed() <-chan string { return w.changed }

// Reloaded makes the watcher watch the files that a reload has read. After a refused reload, these are the files of the
// refused configuration, because one of them must change before a reload can succeed.
func (w *watcher) Reloaded(inUse *loaded, err error) {
	read := inUse.filesRead
	var refused refusal
	if errors.As(err, &refused) {
		read = refused.filesRead
	}
	w.Watch(read)
}

// Watch replaces the list of watched files.
func (w *watcher) Watch(read filesRead) {
	select {
	case <-w.watch: // drop an older list that was not taken yet
	default:
	}
	w.watch <- read
}

// run compares the files with the stamp from the time of their reading. If they changed during the reading, there is no such stamp, and run
// keeps the older one.
func (w *watcher) run(ctx context.Context, read filesRead) {
	files, stamp := read.files, read.seen
	defer close(w.done)
	defer w.notify.Close()
	look := time.After(settle) // nil if nothing has happened
	for {
		select {
		case <-ctx.Done():
			return
		case next := <-w.watch:
			files = next.files
			if next.seen != "" {
				stamp = next.seen
			}
			w.warnOf(w.folders(files))
			if look == nil {
				look = time.After(settle) // the files may have changed since they were read
			}
		case <-w.notify.Events:
			if look == nil {
				look = time.After(settle)
			}
		case err := <-w.notify.Errors:
			w.log.Warn("a change of the configuration's files may have been missed: send a SIGHUP to reload", "error", err)
		case <-look:
			look = nil
			_ = w.folders(files) // a missing folder may exist by now
			if now := stampFiles(files); now != stamp {
				w.askReload("a change of " + changedFiles(stamp, now))
				stamp = now
			}
		case <-w.hup:
			stamp = stampFiles(files)
			w.askReload("SIGHUP")
		}
	}
}

func (w *watcher) askReload(reason string) {
	select {
	case w.changed <- reason:
	default: // an earlier reason is still there, which is enough
	}
}

// warnOf logs which folders cannot be watched.
func (w *watcher) warnOf(unwatched error) {
	if unwatched != nil {
		w.log.Warn("folders cannot be watched: changes in them need a SIGHUP", "error", unwatched)
	}
}

// folders watches the folders of the files, and no others. If a folder is missing or may not be read, it watches the nearest folder above: a
// repair shows up there. The error names the folders that exist and cannot be watched.
func (w *watcher) folders(files []string) (unwatched error) {
	watched, done := map[string]bool{}, map[string]bool{}
	for _, f := range files {
		dir := filepath.Dir(f)
		if done[dir] {
			continue
		}
		done[dir] = true
		err := w.notify.Add(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			unwatched = errors.Join(unwatched, fmt.Errorf("%s: %w", dir, err))
		}
		for ; err != nil && dir != filepath.Dir(dir); err = w.notify.Add(dir) {
			dir = filepath.Dir(dir)
		}
		watched[dir] = true
	}
	for _, dir := range w.notify.WatchList() {
		if !watched[dir] {
			_ = w.notify.Remove(dir) // the folder may be gone already
		}
	}
	return unwatched
}
