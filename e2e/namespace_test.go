package e2e

import (
	"fmt"
	"os"
	"testing"

	"github.com/nearcast/nearcast/e2e/lab"
)

type namespace struct{ *lab.Namespace }

// newNamespace makes a separate network in which every IPv4 address belongs to this machine. So the test can run all
// servers and clients of a small Internet there.
func newNamespace(t *testing.T) *namespace {
	t.Helper()
	n := lab.AddNamespace(t, fmt.Sprintf("nearcast-%d", os.Getpid()))
	n.IP(t, "route add local 0.0.0.0/0 dev lo", "addr add 44.0.4.1/32 dev lo")
	return &namespace{n}
}
