package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// By default, Go lets garbage grow until it is as large as the data in use. A director makes little garbage, except during a reload. So it can save that memory.
const (
	mostGarbage  = 144 << 20 // bytes
	leastPercent = 20        // of the data in use. With less, collections would take most of the time of a reload
)

// limitGarbage keeps the garbage of this process below mostGarbage, unless the operator has set GOGC. It adapts the limit after each collection.
func limitGarbage() {
	if os.Getenv("GOGC") == "" {
		adaptGarbage(100)
	}
}

func adaptGarbage(before int) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	percent := int(max(100*mostGarbage/max(live[0].Value.Uint64(), mostGarbage), leastPercent))
	if percent != before {
		debug.SetGCPercent(percent)
	}
	runtime.AddCleanup(new(*byte), adaptGarbage, percent) // nothing points to this object, so the next collection frees it
}
