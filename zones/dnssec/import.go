package dnssec

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
)

// ErrNotInUse is the error for a key that is not in the zone now, so that nothing needs it.
var ErrNotInUse = errors.New("the key is retired, or not published yet")

// Import reads a key of another server, and keeps its present state. A pair of files from BIND says all. A private key alone, from PowerDNS or Knot DNS, gets the flags.
// rsaAlgorithm is for a key of type RSA in a PEM file.
func Import(path, zone string, flags uint16, rsaAlgorithm uint8, now time.Time) (*Key, error) {
	public := strings.TrimSuffix(strings.TrimSuffix(path, PrivateEnd), PublicEnd) + PublicEnd
	if _, err := os.Stat(public); err == nil {
		k, err := ReadKey(public, zone, true)
		if err != nil {
			return nil, err
		}
		if k.foreign { // the other server would make the next key, but nobody copies it
			planned := !k.isAlwaysInUse()
			if maps.DeleteFunc(k.Times, func(_ Event, t time.Time) bool { return t.After(now) }); planned && k.isAlwaysInUse() {
				k.Times[Created] = now
			}
		}
		switch {
		case !k.IsPublished():
			return nil, fmt.Errorf("%s: %w", path, ErrNotInUse)
		case k.Signs() && k.private == nil:
			return nil, fmt.Errorf("%s has no file with the end %s beside it", public, PrivateEnd)
		}
		return k, nil
	}
	text, err := file.Read(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	k, err := fromPrivate(text, zone, flags, rsaAlgorithm)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if k.IsEntry() {
		k.Times[SyncPublish] = now
	}
	return k, nil
}

var errForm = errors.New(`it has no private key that nearcast can sign with. It reads PEM (PKCS #8), and the form of BIND, which begins with "Private-key-format"`)

// fromPrivate makes a key from its private part.
func fromPrivate(text []byte, zone string, flags uint16, rsaAlgorithm uint8) (*Key, error) {
	var private crypto.PrivateKey
	if block, _ := pem.Decode(text); block != nil {
		private, _ = x509.ParsePKCS8PrivateKey(block.Bytes)
	} else {
		private, rsaAlgorithm = parseFields(string(text))
	}
	var public []byte
	var algorithm uint8
	switch p := private.(type) {
	case *rsa.PrivateKey: // RFC 3110, section 2
		exponent := big.NewInt(int64(p.E)).Bytes()
		algorithm, public = rsaAlgorithm, append(append([]byte{byte(len(exponent))}, exponent...), p.N.Bytes()...)
	case *ecdsa.PrivateKey: // RFC 6605, section 4
		if point, err := p.PublicKey.Bytes(); err == nil {
			algorithm, public = map[int]uint8{256: dns.ECDSAP256SHA256, 384: dns.ECDSAP384SHA384}[p.Curve.Params().BitSize], point[1:]
		}
	case ed25519.PrivateKey:
		algorithm, public = dns.ED25519, p.Public().(ed25519.PublicKey)
	}
	if _, ok := hashes[algorithm]; !ok {
		return nil, errForm
	}
	k := &Key{DNSKEY: newDNSKEY(zone, flags, algorithm), Times: map[Event]time.Time{}}
	k.DNSKEY.PublicKey = base64.StdEncoding.EncodeToString(public)
	if k.Tag = k.DNSKEY.KeyTag(); k.setPrivate(private) != nil {
		return nil, errForm
	}
	return k, nil
}

// parseFields reads a private key in the form of BIND, nil if it is none. The library can read it only together with the public key.
func parseFields(text string) (private crypto.PrivateKey, algorithm uint8) {
	fields := map[string][]byte{}
	for line := range strings.Lines(text) {
		switch words := strings.Fields(line); {
		case len(words) < 2:
		case words[0] == "Algorithm:":
			n, _ := strconv.ParseUint(words[1], 10, 8)
			algorithm = uint8(n)
		default:
			fields[words[0]], _ = base64.StdEncoding.DecodeString(words[1]) // the test of the key finds what is wrong
		}
	}
	number := func(name string) *big.Int { return new(big.Int).SetBytes(fields[name+":"]) }
	switch seed := fields["PrivateKey:"]; algorithm {
	case dns.ECDSAP256SHA256, dns.ECDSAP384SHA384:
		curve := elliptic.P256()
		if algorithm == dns.ECDSAP384SHA384 {
			curve = elliptic.P384()
		}
		padded := append(make([]byte, max(curve.Params().BitSize/8-len(seed), 0)), seed...)
		if key, err := ecdsa.ParseRawPrivateKey(curve, padded); err == nil {
			return key, algorithm
		}
	case dns.ED25519:
		if len(seed) == ed25519.SeedSize {
			return ed25519.NewKeyFromSeed(seed), algorithm
		}
	default:
		public := rsa.PublicKey{N: number("Modulus"), E: int(number("PublicExponent").Int64())}
		return &rsa.PrivateKey{PublicKey: public, D: number("PrivateExponent"), Primes: []*big.Int{number("Prime1"), number("Prime2")}}, algorithm
	}
	return nil, 0
}
