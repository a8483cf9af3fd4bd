// Package loglimit bounds the log lines about events that others can cause as often as they like.
package loglimit

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const interval = time.Minute

// A Limiter logs the first lines of each minute, and then how many it left out. It counts each level separately, so good news cannot hide a warning.
type Limiter struct {
	log   *slog.Logger
	lines int

	mu       sync.Mutex
	received map[slog.Level]int // guarded by mu: since the start of this level's minute
}

// New returns a Limiter for so many lines of each level a minute.
func New(log *slog.Logger, lines int) *Limiter {
	return &Limiter{log: log, lines: lines, received: map[slog.Level]int{}}
}

// Log logs a line, or counts it.
func (l *Limiter) Log(level slog.Level, message string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.received[level] == 0 {
		time.AfterFunc(interval, func() { l.end(level, message) })
	}
	if l.received[level]++; l.received[level] <= l.lines {
		l.log.Log(context.Background(), level, message, args...)
	}
}

// end says how many lines were left out, and starts a new minute.
func (l *Limiter) end(level slog.Level, first string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if more := l.received[level] - l.lines; more > 0 {
		l.log.Log(context.Background(), level, "no new event: some lines of the last minute were not logged", "number", more, "like", first)
	}
	l.received[level] = 0
}

// A Group has a Limiter for each key, so that many lines about one key hide none about others. One goroutine owns it, and must bound the number of keys.
type Group struct {
	log      *slog.Logger
	lines    int
	limiters map[string]*Limiter
}

// NewGroup returns a Group for so many lines of each key and level a minute.
func NewGroup(log *slog.Logger, lines int) *Group {
	return &Group{log: log, lines: lines, limiters: map[string]*Limiter{}}
}

// Of returns the Limiter of a key.
func (g *Group) Of(key string) *Limiter {
	if g.limiters[key] == nil {
		g.limiters[key] = New(g.log, g.lines)
	}
	return g.limiters[key]
}
