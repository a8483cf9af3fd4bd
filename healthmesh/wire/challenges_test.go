package wire

import (
	"reflect"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// FuzzDecodeChallenges checks that the signed part and the signature are the whole message, and that a director can pass on what it has read.
func FuzzDecodeChallenges(f *testing.F) {
	now := time.Unix(1e9, 0)
	c := health.Challenge{Name: "_acme-challenge.example.com.", Text: "token"}
	for _, m := range []Challenges{
		{From: "a", Whole: true},
		{From: "b", Ask: true, Entries: []Challenge{{Challenge: c, Stamp: 1, At: now}, {Challenge: c, Stamp: 2, Removed: true, At: now.Add(-time.Minute)}}},
	} {
		f.Add(m.Encode(nil, now))
		f.Add(append(m.Encode(nil, now), "a signature"...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, body, signature, err := DecodeChallenges(b, now)
		if err != nil {
			return
		}
		if string(body)+string(signature) != string(b) || len(m.Entries) > MaxChallenges {
			t.Fatalf("%d entries, the body %x and the signature %x", len(m.Entries), body, signature)
		}
		encoded := m.Encode(nil, now)
		if again, _, _, err := DecodeChallenges(encoded, now); err != nil || len(encoded) != len(body) || !reflect.DeepEqual(again, m) {
			t.Fatalf("%+v became %+v: %v", m, again, err)
		}
	})
}
