package dnsserver

import (
	"context"
	"sync"
)

// keyedSemaphore limit how many requests run at the same time, in total and for each party. So a slow or dead party cannot use
// all slots. Waiting requests get slots in order.
type keyedSemaphore struct {
	all     chan struct{}
	each    int
	mu      sync.Mutex // guards parties
	parties map[string]*party
}

type party struct {
	slots chan struct{}
	users int // requests that hold a slot or wait for one
}

func newKeyedSemaphore(all, each int) *keyedSemaphore {
	return &keyedSemaphore{all: make(chan struct{}, all), each: each, parties: map[string]*party{}}
}

// acquire waits for a slot. give frees it. acquire returns an error if ctx ends first.
func (s *keyedSemaphore) acquire(ctx context.Context, who string) (give func(), err error) {
	s.mu.Lock()
	p := s.parties[who]
	if p == nil {
		p = &party{slots: make(chan struct{}, s.each)}
		s.parties[who] = p
	}
	p.users++
	s.mu.Unlock()
	leave := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if p.users--; p.users == 0 {
			delete(s.parties, who)
		}
	}
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
	select {
	case s.all <- struct{}{}:
	case <-ctx.Done():
		<-p.slots
		leave()
		return nil, ctx.Err()
	}
	return func() { <-s.all; <-p.slots; leave() }, nil
}
