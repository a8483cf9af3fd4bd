package dnsserver

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/zones"
)

// KeyConfig is a shared secret that signs messages (TSIG, RFC 8945).
type KeyConfig struct {
	// Name of the key, a domain name. Both sides must use the same name.
	Name string `mapstructure:"name"`
	// hmac-sha256, hmac-sha384 or hmac-sha512. Optional, default hmac-sha256.
	Algorithm string `mapstructure:"algorithm"`
	// A file with the secret in base64. The secret has 16 to 64 bytes. "nearcast keygen tsig" makes one.
	SecretFile string `mapstructure:"secret_file"`
}

// The limits of a secret, in bytes (RFC 8945, section 8).
const (
	minSecret = 16
	maxSecret = 64
	newSecret = 32
	tsigFudge = 300 // seconds by which clocks may differ (RFC 8945, section 10)
	minMAC    = 10  // octets of a truncated MAC, which must also have at least half of the full length (RFC 8945, section 5.2.2.1)
	maxMAC    = 64  // octets
)

// GenerateTSIGKey returns a new secret in the format of KeyConfig's SecretFile.
func GenerateTSIGKey() string { return base64.StdEncoding.EncodeToString(randomBytes(newSecret)) }

// A key is a compiled KeyConfig. miekg/dns signs and verifies with it (dns.TsigProvider).
type key struct {
	name, algorithm string // absolute, lower case
	secret          []byte
}

var hashes = map[string]func() hash.Hash{dns.HmacSHA256: sha256.New, dns.HmacSHA384: sha512.New384, dns.HmacSHA512: sha512.New}

func (k *key) hmac() hash.Hash { return hmac.New(hashes[k.algorithm], k.secret) }

// equal tells if two keys are the same; either may be nil.
func (k *key) equal(other *key) bool {
	if k == nil || other == nil {
		return k == other
	}
	return k.name == other.name && k.algorithm == other.algorithm && hmac.Equal(k.secret, other.secret)
}

// Generate returns the MAC of msg.
func (k *key) Generate(msg []byte, _ *dns.TSIG) ([]byte, error) {
	h := k.hmac()
	h.Write(msg)
	return h.Sum(nil), nil
}

// Verify checks that t has this key's MAC for msg.
func (k *key) Verify(msg []byte, t *dns.TSIG) error {
	mac, err := k.Generate(msg, t)
	if err != nil {
		return err
	}
	return k.compare(mac, t)
}

var (
	errLength    = errors.New("a MAC that has not the length of its algorithm's")
	errTruncated = errors.New("a truncated MAC, and only whole ones are accepted")
)

// compare checks that t has the wanted MAC of this key.
func (k *key) compare(want []byte, t *dns.TSIG) error {
	mac, err := hex.DecodeString(t.MAC)
	switch {
	case err != nil:
		return err
	case dns.CanonicalName(t.Hdr.Name) != k.name || dns.CanonicalName(t.Algorithm) != k.algorithm:
		return dns.ErrSecret
	case len(mac) > len(want) || len(mac) < max(minMAC, len(want)/2):
		return errLength
	case !hmac.Equal(mac, want[:len(mac)]):
		return dns.ErrSig
	case len(mac) < len(want):
		return errTruncated
	}
	return nil
}

// compileKeys compiles the configured keys, by name.
func compileKeys(at string, configs []KeyConfig, file func(string) string, report Reporter) map[string]*key {
	keys := map[string]*key{}
	for i, c := range configs {
		at := fmt.Sprintf("%s[%d]", at, i)
		k := &key{name: dns.CanonicalName(c.Name), algorithm: dns.Fqdn(strings.ToLower(c.Algorithm))}
		if c.Algorithm == "" {
			k.algorithm = dns.HmacSHA256
		}
		if _, ok := dns.IsDomainName(c.Name); !ok || c.Name == "" {
			report(at+".name", c.Name, "a domain name")
		} else if keys[k.name] != nil {
			report(at+".name", c.Name, "each key once")
		}
		if hashes[k.algorithm] == nil {
			report(at+".algorithm", c.Algorithm, "hmac-sha256, hmac-sha384 or hmac-sha512")
		}
		if c.SecretFile == "" {
			report(at+".secret_file", c.SecretFile, "the secret's file")
		} else if err := k.read(file(c.SecretFile)); err != nil {
			report(at+".secret_file", c.SecretFile, "a file with base64 of 16 to 64 bytes: "+err.Error())
		}
		keys[k.name] = k
	}
	return keys
}

func (k *key) read(path string) error {
	b, err := file.Read(path, 4*maxSecret)
	if err != nil {
		return err
	}
	k.secret, err = base64.StdEncoding.DecodeString(strings.TrimSpace(string(b)))
	if err == nil && (len(k.secret) < minSecret || len(k.secret) > maxSecret) {
		err = fmt.Errorf("%d bytes", len(k.secret))
	}
	return err
}

// verify returns the key that signed a packet. q is the part before its TSIG record t. If the signature is not valid, it returns
// the TSIG error (RFC 8945, section 5.2), or FORMERR.
func (s *Settings) verify(q []byte, t *dns.TSIG) (k *key, problem uint16) {
	k = s.keys[dns.CanonicalName(t.Hdr.Name)]
	if k == nil || k.algorithm != dns.CanonicalName(t.Algorithm) {
		return nil, dns.RcodeBadKey
	}
	switch err := (signedPart{k, q}).verify(t); {
	case err == nil:
		return k, 0
	case errors.Is(err, errLength):
		return nil, dns.RcodeFormatError
	case errors.Is(err, errTruncated):
		return k, dns.RcodeBadTrunc
	case errors.Is(err, dns.ErrTime):
		return k, dns.RcodeBadTime
	}
	return nil, dns.RcodeBadSig
}

// A signedPart is the part of a packet before its TSIG record. miekg/dns unpacks all records of a message to verify it. For a long update this can take 200 ms, and
// the sender needs only the name of a key. So miekg/dns gets a message without the records, and Verify puts them back.
type signedPart struct {
	*key
	packet []byte
}

func (p signedPart) verify(t *dns.TSIG) error {
	short, err := (&dns.Msg{Extra: []dns.RR{t}}).Pack()
	if err != nil {
		return err
	}
	return dns.TsigVerifyWithProvider(short, p, "", false)
}

// Verify implements dns.TsigProvider. short has a header with the original ID, and then the fields of t that are signed (RFC 8945, section 4.3).
func (p signedPart) Verify(short []byte, t *dns.TSIG) error {
	whole := slices.Concat(short[:2], p.packet[2:], short[headerLen:])
	binary.BigEndian.PutUint16(whole[10:], binary.BigEndian.Uint16(whole[10:])-1) // t does not count
	return p.key.Verify(whole, t)
}

// signTSIG signs the reply b to a signed query. b has only the reply. If the query's signature was not valid, the reply
// says why.
func (req *request) signTSIG(b []byte) ([]byte, error) {
	m := &dns.Msg{}
	if err := m.Unpack(b); err != nil {
		return nil, err
	}
	for _, section := range [][]dns.RR{m.Answer, m.Ns, m.Extra} {
		for _, rr := range section {
			zones.FromWire(rr)
		}
	}
	m.Compress = true
	t := &dns.TSIG{
		Hdr:       dns.RR_Header{Name: req.tsig.Hdr.Name, Rrtype: dns.TypeTSIG, Class: dns.ClassANY},
		Algorithm: req.tsig.Algorithm, TimeSigned: uint64(req.batch.Now.Unix()), Fudge: tsigFudge, OrigId: m.Id, Error: req.tsigError,
	}
	now := t.TimeSigned
	if req.tsigError == dns.RcodeBadTime { // RFC 8945, section 5.2.3
		t.TimeSigned = req.tsig.TimeSigned
		t.OtherLen, t.OtherData = 6, fmt.Sprintf("%012x", now)
	}
	if req.tsigError == dns.RcodeBadKey || req.tsigError == dns.RcodeBadSig {
		return appendUnsigned(b, t)
	}
	m.Extra = append(m.Extra, t)
	b, mac, err := dns.TsigGenerateWithProvider(m, req.key, req.mac, req.streams)
	req.mac = mac
	return b, err
}

// appendUnsigned appends a TSIG record without a signature (RFC 8945, section 5.3.2). The record must still have the
// time. Otherwise clients would think that their clock is wrong.
func appendUnsigned(b []byte, t *dns.TSIG) ([]byte, error) {
	whole := append(b, make([]byte, dns.Len(t))...)
	end, err := dns.PackRR(t, whole, len(b), nil, false)
	if err != nil {
		return nil, err
	}
	binary.BigEndian.PutUint16(whole[10:], binary.BigEndian.Uint16(whole[10:])+1)
	return whole[:end], nil
}

// exchangeTimeout limits a request to another server.
const exchangeTimeout = 5 * time.Second

// exchange sends a request to another server. With a key, the request is signed, and an unsigned reply is refused (RFC
// 8945, section 5.3).
func (s *Server) exchange(ctx context.Context, m *dns.Msg, transport, address string, k *key, timeout time.Duration) (*dns.Msg, error) {
	client := dns.Client{Net: transport, Timeout: timeout, Dialer: s.dialer(transport, address)}
	if k != nil {
		m.SetTsig(k.name, k.algorithm, tsigFudge, time.Now().Unix())
		client.TsigProvider = k
	}
	r, _, err := client.ExchangeContext(ctx, m, address)
	if err == nil && k != nil && r.IsTsig() == nil {
		err = errUnsigned
	}
	return r, err
}

var errUnsigned = errors.New("its reply is not signed")

// maxUnsigned is the most unsigned messages of a transfer between two signed ones (RFC 8945, section 5.3.1).
const maxUnsigned = 99

// A verifier verifies the messages of a transfer with a key (RFC 8945, section 5.3.1). A signature covers the previous
// signature and all messages since then.
type verifier struct {
	key      *key
	h        hash.Hash
	streams  bool // the first message has arrived
	unsigned int  // messages since the last signature
}

// newVerifier starts with the MAC of the request.
func newVerifier(k *key, mac string) (*verifier, error) {
	v := &verifier{key: k}
	return v, v.begin(mac)
}

func (v *verifier) begin(mac string) error {
	b, err := hex.DecodeString(mac)
	v.h, v.unsigned = v.key.hmac(), 0
	v.h.Write(binary.BigEndian.AppendUint16(nil, uint16(len(b))))
	v.h.Write(b)
	return err
}

// verify verifies the next message. b has its octets, which verify changes, and m is the unpacked message.
func (v *verifier) verify(b []byte, m *dns.Msg) error {
	t := m.IsTsig()
	if t == nil {
		if !v.streams || v.unsigned == maxUnsigned {
			return errUnsigned
		}
		v.unsigned++
		v.h.Write(b)
		return nil
	}
	if err := dns.TsigVerifyWithProvider(b, v, "", v.streams); err != nil {
		return err
	}
	v.streams = true
	return v.begin(t.MAC)
}

// Verify implements dns.TsigProvider, for verify.
func (v *verifier) Verify(msg []byte, t *dns.TSIG) error {
	v.h.Write(msg)
	return v.key.compare(v.h.Sum(nil), t)
}

// Generate implements dns.TsigProvider. It always fails, because a verifier does not sign.
func (v *verifier) Generate(msg []byte, t *dns.TSIG) ([]byte, error) { return nil, dns.ErrKeyAlg }
