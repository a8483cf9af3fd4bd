package simulation

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/agent"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/steer"
)

// A simnode is a machine with its disk, its clock, and its process. Only the simulation's goroutine uses it.
type simnode struct {
	sim          *simulation
	index        int
	name, region string // region of an agent
	place        int
	ip           string
	disk         *memoryDisk
	wall         atomic.Int64 // offset of its wall clock
	histories    histories    // of the last process, if it is an agent

	life     *life // nil while no process runs
	paused   bool
	pausedAt time.Time // when the last pause began
	resumed  time.Time // when it ended
	moves    int       // number of moves to other addresses
	outdated []string  // addresses of processes that twins replaced
	forges   bool      // it forges reports or orders
	key      *wire.Identity
	blind    int           // active faults that keep it from checking other regions
	lies     int           // active faults that make the agent lie
	noUDP    int           // active faults that block its packets but not its streams
	died     time.Time     // when the last process ended
	keysCut  time.Time     // see noteKeyCuts
	jumped   time.Time     // when the wall clock jumped
	unsaved  time.Time     // when a process started after one that could not save the new time of the wall clock
	away     time.Duration // total time without a process

	answers struct { // the last result of simulation.answering
		snapshot         *steer.Snapshot
		service, regions string
	}
}

// A life is one process of a node.
type life struct {
	node      *simnode
	mesh      *healthmesh.Mesh
	station   *station
	keeper    atomic.Pointer[steer.Keeper] // of a director; nil until it serves
	histories histories                    // of an agent
	reloads   chan agent.Options           // the newest options that the agent has not taken yet
	stop      context.CancelFunc
	running   sync.WaitGroup
	joined    bool // it has joined another node
	remembers bool // it began with nodes on its disk, and may send to them although it has joined nobody
	leaves    bool // it was told to end
	ends      bool // it is closed
	past      bool // another process took its place, and its checks fail
}

// runs tells if the node has a process that works normally.
func (n *simnode) runs() bool { return n.life != nil && !n.paused && !n.life.leaves }

func (n *simnode) director() bool { return n.region == "" }

func (n *simnode) addr() string { return n.ip + ":7946" }

func (n *simnode) now() time.Time { return time.Now().Add(time.Duration(n.wall.Load())) }

// later sets the wall clock forward to a time after an incarnation. Otherwise a process that knows nothing of the one before would count as
// the older one.
func (n *simnode) later(incarnation int64) {
	if behind := time.UnixMilli(incarnation + 1).Sub(n.now()); behind > 0 {
		n.wall.Add(int64(behind))
	}
}

// start starts a process with the data on the disk.
func (n *simnode) start() {
	if n.life != nil {
		return
	}
	past, _ := n.disk.Read() // none: it remembers nobody
	l := &life{node: n, station: n.sim.net.station(n.place, n.ip, 7946), remembers: len(parseMemory(past).Peers) > 0}
	o := healthmesh.Options{
		Name: n.name, Role: "agent", Region: n.region, Log: n.sim.log.With("node", n.name),
		Transport: l.station, Wall: n.now, Disk: n.disk, Plan: n.sim.plan(), Identity: cmp.Or(n.key, n.sim.world.keys[cmp.Or(n.region, n.name)]),
		Config: healthmesh.Config{Listen: n.addr(), Join: n.sim.seeds},
	}
	if n.director() {
		o.Role = "director"
	}
	if n.sim.encrypted {
		o.Config.KeyFile = n.sim.world.keyFile
	}
	if n.forges {
		o.Plan.Directors = nil // otherwise it would not give an order
	}
	m, err := healthmesh.Start(o)
	if err != nil {
		n.sim.violated("a process starts", "%s: %v", n.name, err)
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	l.mesh, l.stop = m, stop
	n.life, n.paused = l, false
	if !n.died.IsZero() {
		n.away += time.Since(n.died)
		if n.died.Sub(n.jumped) < savedWithin {
			n.unsaved = time.Now()
		}
		if n.director() || !n.sim.listed {
			n.sim.restarted(n, n.disk.ahead() != time.Duration(n.wall.Load()))
		}
	}
	if n.director() {
		if !n.forges {
			n.sim.checkOrders(n, m.View()) // no other node can have told it anything yet
		}
		l.running.Go(func() { n.serve(ctx, l) })
		return
	}
	l.reloads = make(chan agent.Options, 1)
	n.histories = n.sim.nextHistories(n.histories, n.place)
	l.histories = n.histories
	l.look()
	options := n.options()
	l.running.Go(func() { agent.Run(ctx, m, options, l.reloads) })
}

// options returns the options in an agent's configuration file.
func (n *simnode) options() agent.Options {
	r := n.sim.regions[n.place]
	o := agent.Options{Region: n.region, Targets: n.sim.world.targets, Capacity: r.capacity * regionConfigs[n.region].Capacity, Log: n.sim.log.With("node", n.name), Dial: n.life.dial}
	if n.sim.load > 0 {
		o.Load = r.source(n.sim)
	}
	return o
}

// reload gives an agent its current configuration file.
func (n *simnode) reload() {
	if !n.runs() || n.director() {
		return
	}
	select {
	case <-n.life.reloads:
	default:
	}
	n.life.reloads <- n.options()
}

// serve runs a director.
func (n *simnode) serve(ctx context.Context, l *life) {
	settle, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	l.mesh.Settled(settle)
	k := steer.NewKeeper(n.sim.world.survey, l.mesh, n.sim.log.With("node", n.name))
	l.keeper.Store(k)
	k.Run(ctx)
}

// kill ends the process without notice. If dark is set, the network does not tell its peers either.
func (n *simnode) kill(dark bool) {
	l := n.life
	if l == nil {
		return
	}
	l.station.close(dark)
	if n.disk.behind() {
		n.sim.forgot(n)
	}
	n.disk = n.disk.cutOff()
	n.life, n.paused, n.died = nil, false, time.Now()
	gone, cancel := context.WithCancel(context.Background())
	cancel()
	n.end(l, gone)
}

// leave ends the process like SIGTERM.
func (n *simnode) leave() {
	l := n.life
	if !n.runs() {
		return
	}
	l.leaves = true
	n.end(l, context.Background())
	left := time.Now() // from now on, the process counts no time
	n.sim.after(3*time.Second, func() {
		if n.life == l {
			n.life, n.died = nil, left
		}
	})
}

func (n *simnode) end(l *life, ctx context.Context) {
	if l.ends {
		return
	}
	l.ends = true
	n.sim.ending.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		l.stop()
		err := l.mesh.Close(ctx)
		l.running.Wait()
		if err != nil && ctx.Err() == context.DeadlineExceeded {
			n.sim.failures <- fmt.Sprintf("%s does not end: %v", n.name, err)
		}
	})
}

func (n *simnode) pause() {
	if n.runs() {
		n.paused, n.pausedAt = true, time.Now()
		n.life.station.pause()
	}
}

func (n *simnode) resume() {
	if n.paused {
		n.paused, n.sim.resumed = false, time.Now()
		n.resumed = time.Now()
		n.life.station.resume()
	}
}

// A memoryDisk is a Disk that can be full. After a process was killed, its writes no longer reach the disk.
type memoryDisk struct {
	mu   sync.Mutex
	blob []byte    // guarded by mu
	last []byte    // guarded by mu: the last data that a process wrote, even if they did not reach the disk
	at   time.Time // guarded by mu: when blob was written
	full bool      // guarded by mu
	off  bool      // guarded by mu
	lost int       // guarded by mu: failed writes since the last successful one
}

var errFull = errors.New("no space left on device")

func (d *memoryDisk) Read() ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.blob == nil {
		return nil, fs.ErrNotExist
	}
	return slices.Clone(d.blob), nil
}

func (d *memoryDisk) Write(b []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last = slices.Clone(b)
	switch {
	case d.off:
	case d.full:
		d.lost++
		return errFull
	default:
		d.blob, d.at, d.lost = d.last, time.Now(), 0
	}
	return nil
}

func (d *memoryDisk) String() string { return "disk in memory" }

func (d *memoryDisk) SetAside() error { return errors.New("a memory that cannot be used was written") }

// A simMemory has the parts of a node's memory that the simulation checks.
type simMemory struct {
	Orders []struct {
		Order health.Order `json:"order"`
	} `json:"orders"`
	Written time.Time  `json:"written"`
	Peers   []struct{} `json:"peers"`

	Incarnation int64 `json:"incarnation"` // milliseconds by the wall clock
}

func parseMemory(b []byte) (m simMemory) {
	_ = json.Unmarshal(b, &m) // missing data are noticed later
	return m
}

// order finds an order in the last data that a process wrote.
func (d *memoryDisk) order(reason string) (found health.Order, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, saved := range parseMemory(d.last).Orders {
		if saved.Order.Reason == reason {
			return saved.Order, true
		}
	}
	return found, false
}

// ahead returns the wall clock's offset when the data on the disk were written.
func (d *memoryDisk) ahead() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.blob == nil {
		return 0
	}
	return parseMemory(d.blob).Written.Sub(d.at).Round(time.Millisecond)
}

// cutOff blocks further writes of a process, and returns the disk for the next process.
func (d *memoryDisk) cutOff() *memoryDisk {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off = true
	return &memoryDisk{blob: d.blob, at: d.at, full: d.full, lost: d.lost}
}

func (d *memoryDisk) set(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = full
}

// behind tells if some of the process's data did not reach the disk.
func (d *memoryDisk) behind() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lost > 0
}
