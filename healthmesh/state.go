package healthmesh

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/google/renameio/v2"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/file"
)

// A Disk keeps a node's state file, a few megabytes at most. Its calls may hang, so the mesh makes them on a goroutine of their own.
type Disk interface {
	Read() ([]byte, error) // fs.ErrNotExist if none was written
	Write(b []byte) error  // whole or not at all
	SetAside() error       // renames a state file that cannot be used
	String() string        // its name in logs and errors
}

const (
	diskVersion = 2
	diskFile    = "mesh.json"
	maxDiskFile = 64 << 20 // bytes that are read: the bounds of regions, endpoints, orders and peers stay below
	maxWaiters  = 64       // orders that wait for the disk at once; each is an operator's call

	writePause = 5 * time.Second // at least between two writes, unless an order or key changed. So an agent whose state changes all the time does not wear out its disk
)

// nodeState is the content of the state file. A node keeps it over restarts.
type nodeState struct {
	view.SavedOrders
	Version     int                         `json:"version"`
	Incarnation uint64                      `json:"incarnation"` // of this node's last life
	Signer      wire.KeyID                  `json:"signer"`      // names the key that Incarnation belongs to, zero if there was none
	CardNumber  uint64                      `json:"card_number"` // of this node's last card. Others ignore a card with a lower one, and a clock can go back
	Regions     map[string]view.SavedRegion `json:"regions"`
	Starts      view.Starts                 `json:"starts,omitempty"`
	Overflow    uint16                      `json:"overflow,omitempty"` // of an agent: see health.Status
	Peers       []savedPeer                 `json:"peers"`
	Numbers     []wire.AgentNumber          `json:"numbers,omitempty"`     // of agents
	Ring        []byte                      `json:"ring,omitempty"`        // the mesh's keys, signed; absent before the first change at run time
	RingListed  bool                        `json:"ring_listed,omitempty"` // see keyState.listed
	KeyFile     string                      `json:"key_file,omitempty"`    // names the contents of the key file that the ring took the place of
}

// A savedPeer is a node that is or was a member.
type savedPeer struct {
	Name   string        `json:"name"`
	Region string        `json:"region,omitempty"` // of an agent
	Addr   string        `json:"addr"`
	Card   []byte        `json:"card,omitempty"`
	Left   bool          `json:"left,omitempty"`   // it said that it leaves
	Lost   time.Duration `json:"lost,omitempty"`   // how long ago it was last a member, when the state was written; 0 for a member
	Proved time.Duration `json:"proved,omitempty"` // how long ago it last proved that it lives; 0 if it never did
}

// readState reads the state file. It sets a damaged file aside, since a node without its old state is better than no node.
func readState(disk Disk, plan *view.Plan, log *slog.Logger) (nodeState, error) {
	m, err := readNodeState(disk)
	if err == nil {
		err = m.checkKeyring(plan)
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	log.Error("the state file cannot be used and is set aside", "in", disk, "error", err)
	if err := disk.SetAside(); err != nil {
		return nodeState{}, fmt.Errorf("%v is bad and cannot be set aside: %w", disk, err)
	}
	return nodeState{}, nil
}

func readNodeState(disk Disk) (nodeState, error) {
	b, err := disk.Read()
	if err != nil {
		return nodeState{}, err
	}
	var m nodeState
	if err := json.Unmarshal(b, &m); err != nil {
		return nodeState{}, err
	}
	return m, m.check()
}

func (m nodeState) check() error {
	if m.Version != diskVersion {
		return fmt.Errorf("version %d, only %d is known", m.Version, diskVersion)
	}
	if len(m.Regions) > health.MaxRegions || len(m.Peers) > maxPeers || len(m.Numbers) > wire.MaxAgents {
		return fmt.Errorf("%d regions, %d peers, %d agents, at most %d, %d, %d are accepted", len(m.Regions), len(m.Peers), len(m.Numbers), health.MaxRegions, maxPeers, wire.MaxAgents)
	}
	if last := wire.MaxIncarnation(); m.Incarnation > last || m.CardNumber > last { // others would refuse the next ones
		return fmt.Errorf("incarnation %d, card %d, at most %d is accepted", m.Incarnation, m.CardNumber, last)
	}
	for name, r := range m.Regions {
		if err := r.Check(name); err != nil {
			return err
		}
	}
	return m.SavedOrders.Check()
}

// checkKeyring says what is wrong with the keyring. If the configuration no longer lists the director that signed it, nobody can check its signature, and the keyring stays.
func (m nodeState) checkKeyring(plan *view.Plan) error {
	if len(m.Ring) == 0 {
		return nil
	}
	r, body, signature, err := decodeKeyring(m.Ring)
	if err == nil && plan.ListsSigner("", signature) && !plan.VerifyDirector(wire.ContextKeyring, body, signature) {
		return fmt.Errorf("keyring by %q with a false signature", r.By)
	}
	return err
}

// write writes the state file, whole or not at all.
func (m nodeState) write(disk Disk) error {
	m.Version = diskVersion
	b, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return disk.Write(b)
}

// A stateWriter writes the state file on its own goroutine, so a disk that hangs stops nothing else. Only the newest state waits to be written.
type stateWriter struct {
	disk  Disk
	log   *slog.Logger
	ready chan struct{} // has a token when a state waits
	hurry chan struct{} // has a token when it must be written at once

	mu      sync.Mutex
	next    *nodeState   // guarded by mu
	waiters []chan error // guarded by mu: callers that wait until next is on disk
}

func newStateWriter(disk Disk, log *slog.Logger) *stateWriter {
	return &stateWriter{disk: disk, log: log, ready: make(chan struct{}, 1), hurry: make(chan struct{}, 1)}
}

// schedule hands over a state to write. The state must not change any more. done has room for one error, and gets the result. It may be nil.
// If atOnce is set, the state is written without a pause.
func (s *stateWriter) schedule(m nodeState, done chan error, atOnce bool) {
	s.mu.Lock()
	s.next = &m
	if done != nil {
		if len(s.waiters) < maxWaiters {
			s.waiters = append(s.waiters, done)
		} else {
			done <- fmt.Errorf("%w: %d others wait for it already", ErrUnsaved, maxWaiters)
		}
	}
	s.mu.Unlock()
	if atOnce || done != nil {
		poke(s.hurry)
	}
	poke(s.ready)
}

// run writes states until stop is closed. Then it writes the last one.
func (s *stateWriter) run(stop <-chan struct{}) {
	failing, began := false, time.Now()
	for {
		select {
		case <-s.ready:
			s.flush(&failing)
		case <-stop:
			s.flush(&failing)
			return
		}
		select {
		case <-time.After(min(writePause, time.Since(began))): // in its first seconds, a node learns all that it must keep over a crash
		case <-s.hurry:
		case <-stop:
		}
	}
}

func (s *stateWriter) flush(failing *bool) {
	s.mu.Lock()
	m, waiters := s.next, s.waiters
	s.next, s.waiters = nil, nil
	s.mu.Unlock()
	if m == nil {
		return
	}
	err := m.write(s.disk)
	switch {
	case err != nil && !*failing:
		s.log.Error("the state file cannot be written", "error", err)
	case err == nil && *failing:
		s.log.Info("the state file is written again", "in", s.disk)
	}
	*failing = err != nil
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrUnsaved, err)
	}
	for _, done := range waiters {
		done <- err
	}
}

// A folder is the Disk of a usual node: the state file is in its state folder.
type folder string

func (f folder) String() string { return "state folder " + string(f) }
func (f folder) file() string   { return filepath.Join(string(f), diskFile) }

func (f folder) Read() ([]byte, error) {
	return file.Read(f.file(), maxDiskFile)
}

func (f folder) Write(b []byte) error {
	if err := renameio.WriteFile(f.file(), b, 0o600); err != nil {
		return fmt.Errorf("%v: %w", f, err)
	}
	return nil
}

func (f folder) SetAside() error { return os.Rename(f.file(), f.file()+".bad") }

// saving is when the event loop saves its state.
type saving struct {
	writer *stateWriter
	last   time.Time // when the writer got the state last
	due    bool      // the next update of the view must save the state
	atOnce bool      // an order or key has changed: after a crash, the older one must not come back
	wall   time.Time // the wall clock at the last look
	looked time.Time // when that was, by the monotonic clock
}

// clockStep is the least jump of the wall clock that counts. Time servers correct less step by step.
const clockStep = time.Second

// clockJumped says whether the wall clock jumped since the last look. After a restart, a node computes the ages of orders with this clock. So they must be
// saved with the new time.
func (s *saving) clockJumped(wall, now time.Time) bool {
	jump := wall.Round(0).Sub(s.wall) - now.Sub(s.looked)
	first := s.looked.IsZero()
	s.wall, s.looked = wall.Round(0), now
	return !first && jump.Abs() >= clockStep
}

// save hands the node's state to the writer. done, if not nil, gets the outcome.
func (c *eventLoop) save(done chan error) {
	m := nodeState{Incarnation: c.own.number.Incarnation, Signer: c.o.Identity.KeyID(), CardNumber: c.membership.cardNumber, Peers: c.membership.peers.saved(c.membership.nodes, c.membership.proofs, time.Now()), Numbers: c.reports.table.Numbers(), KeyFile: c.keys.file}
	if c.keys.latest != nil {
		m.Ring, m.RingListed = c.keys.latest.raw, c.keys.listed
	}
	if c.own.status != nil {
		m.Overflow = c.own.status.Overflow
	}
	m.Regions, m.Starts = view.SaveRegions(c.reports.shown.Regions), c.published.view.Load().Starts
	c.saving.last, c.saving.due = time.Now(), false
	m.SavedOrders = c.orders.Save(c.o.Wall(), c.saving.last)
	c.saving.writer.schedule(m, done, c.saving.atOnce)
	c.saving.atOnce = false
}
