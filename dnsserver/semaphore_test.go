package dnsserver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Slots are limited in total and for each party. A request that waits for its party's limit does not delay others.
func TestSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newKeyedSemaphore(3, 2)
		try := func(who string) func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			give, err := s.acquire(ctx, who)
			if (err == nil) != (give != nil) {
				t.Fatal(err)
			}
			return give
		}
		a1, a2 := try("a"), try("a")
		if a1 == nil || a2 == nil || try("a") != nil {
			t.Fatal("not two for a")
		}
		b := try("b")
		if b == nil || try("c") != nil {
			t.Fatal("not three in all")
		}
		got := make(chan func())
		go func() { got <- try("c") }()
		synctest.Wait()
		a1()
		c := <-got
		if c == nil {
			t.Fatal("what was given back is not taken")
		}
		a2()
		b()
		c()
		if len(s.parties) != 0 || len(s.all) != 0 {
			t.Errorf("%d parties and %d slots left", len(s.parties), len(s.all))
		}
	})
}
