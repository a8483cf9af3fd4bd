package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// By default, Go lets garbage grow until it is as large as the data in use. A director makes little garbage, except during a reload. So it can save that memory. Only data with
// pointers takes time in a collection. Zones have many pointers, and geographic data has almost none.
const (
	leastGarbage, mostGarbage = 32 << 20, 144 << 20 // bytes. Between them, the limit is the size of the data with pointers
	leastPercent              = 15                  // of the data in use. With less, collections would take most of the time of a reload
)

// limitGarbage limits the garbage of this process, unless the operator has set GOGC. It adapts the limit after each collection.
func limitGarbage() {
	if os.Getenv("GOGC") == "" {
		adaptGarbage(100)
	}
}

func adaptGarbage(before int) {
	sizes := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}}
	metrics.Read(sizes)
	garbage := min(max(sizes[1].Value.Uint64(), leastGarbage), mostGarbage)
	percent := int(max(100*garbage/max(sizes[0].Value.Uint64(), garbage), leastPercent))
	if percent != before {
		debug.SetGCPercent(percent)
	}
	runtime.AddCleanup(new(*byte), adaptGarbage, percent) // nothing points to this object, so the next collection frees it
}
