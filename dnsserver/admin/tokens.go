package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A Role says what a client may do.
type Role string

const (
	Read    Role = "read"    // read metrics, status, explanations and the fingerprints of the gossip keys
	Operate Role = "operate" // the same, and give orders, reload, and change the gossip keys
)

// A Token proves the name and the role of a client.
type Token struct {
	Name   string
	Role   Role
	Secret string
}

// may tells if the token is good for a role.
func (t *Token) may(role Role) bool { return t.Role == role || t.Role == Operate }

// The bounds of a file with tokens.
const (
	minSecret     = 16  // bytes: long enough that nobody can guess it
	maxSecret     = 256 // bytes: short enough for a header
	maxTokenName  = 64  // bytes: an order has the name, and other texts
	maxTokens     = 100 // each request is compared with all of them
	MaxTokensFile = maxTokens * (maxSecret + maxTokenName + 20)

	TokensForm = `a line for each token, "NAME read TOKEN" or "NAME operate TOKEN", with a token of 16 to 256 bytes without spaces`

	soleName = "admin" // of a token without a name
)

// ParseTokens reads the lines of a file with tokens. A line with only a token has the name "admin" and the role Operate.
// A line that begins with "#" is a comment. Without an error, the result is not nil. Errors never quote the text, because it may be a token.
func ParseTokens(text string) ([]Token, error) {
	all := []Token{}
	for i, line := range strings.Split(text, "\n") {
		t := Token{Name: soleName, Role: Operate}
		switch f := strings.Fields(line); {
		case len(f) == 0, strings.HasPrefix(f[0], "#"):
			continue
		case len(f) == 1:
			t.Secret = f[0]
		case len(f) == 3:
			t.Name, t.Role, t.Secret = f[0], Role(f[1]), f[2]
		default:
			return nil, fmt.Errorf("line %d has %d words", i+1, len(f))
		}
		switch n := len(t.Secret); {
		case t.Role != Read && t.Role != Operate:
			return nil, fmt.Errorf("line %d: the second word is neither read nor operate", i+1)
		case !health.ValidName(t.Name, maxTokenName):
			return nil, fmt.Errorf("line %d: the name is not 1 to %d printable ASCII characters", i+1, maxTokenName)
		case n < minSecret || n > maxSecret:
			return nil, fmt.Errorf("line %d: a token of %d bytes", i+1, n)
		case slices.ContainsFunc(all, func(other Token) bool { return other.Secret == t.Secret }):
			return nil, fmt.Errorf("line %d: another line has the same token", i+1)
		case len(all) == maxTokens:
			return nil, fmt.Errorf("more than %d tokens", maxTokens)
		}
		all = append(all, t)
	}
	return all, nil
}
