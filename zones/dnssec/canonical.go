package dnssec

import (
	"bytes"
	"crypto/ecdsa"
	"encoding/asn1"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// The library can sign, too. But it draws random numbers, and takes each name that begins with "*" for a wildcard.

// A canonical is an RRset in the form that a signature covers (RFC 4034, section 6).
type canonical struct {
	header  dns.RR_Header // of the first record
	ttl     uint32        // the original TTL
	records []byte
}

// namesIn lists the types with names that are signed in lower case (RFC 4034, section 6.2; RFC 6840, section 5.1). The names come after skip octets and texts strings.
var namesIn = map[uint16]struct{ skip, texts, names int }{
	dns.TypeNS: {0, 0, 1}, dns.TypeMD: {0, 0, 1}, dns.TypeMF: {0, 0, 1}, dns.TypeCNAME: {0, 0, 1}, dns.TypeSOA: {0, 0, 2}, dns.TypeMB: {0, 0, 1},
	dns.TypeMG: {0, 0, 1}, dns.TypeMR: {0, 0, 1}, dns.TypePTR: {0, 0, 1}, dns.TypeMINFO: {0, 0, 2}, dns.TypeMX: {2, 0, 1}, dns.TypeRP: {0, 0, 2},
	dns.TypeAFSDB: {2, 0, 1}, dns.TypeRT: {2, 0, 1}, dns.TypeSIG: {18, 0, 1}, dns.TypePX: {2, 0, 2}, dns.TypeNXT: {0, 0, 1}, dns.TypeNAPTR: {4, 3, 1},
	dns.TypeKX: {2, 0, 1}, dns.TypeSRV: {6, 0, 1}, dns.TypeDNAME: {0, 0, 1},
}

const (
	messageHeader = 12 // octets before the first record of a message without a question
	recordHeader  = 10 // octets between the name of a record and its data
)

// canonicalOf returns the canonical form of records with the same name and type. They must have been packed before.
func canonicalOf(rrs []dns.RR, ttl uint32) canonical {
	all, data := make([][]byte, len(rrs)), 0
	for i, rr := range rrs {
		raw, err := (&dns.Msg{Answer: rrs[i : i+1]}).Pack() // unlike PackRR, this does not change the record
		if err != nil {
			panic("dnssec: a record that was packed before does not pack: " + err.Error())
		}
		raw = raw[messageHeader:]
		data = lowerName(raw, 0) + recordHeader
		binary.BigEndian.PutUint32(raw[data-6:], ttl)
		in := namesIn[rr.Header().Rrtype]
		at := data + in.skip
		for n := 0; n < in.texts && at < len(raw); n++ {
			at += 1 + int(raw[at])
		}
		for range in.names {
			at = lowerName(raw, at)
		}
		all[i] = raw
	}
	slices.SortFunc(all, func(a, b []byte) int { return bytes.Compare(a[data:], b[data:]) })
	return canonical{*rrs[0].Header(), ttl, slices.Concat(slices.CompactFunc(all, bytes.Equal)...)}
}

// lowerName turns the name at an offset into lower case, and returns the offset behind it.
func lowerName(b []byte, at int) int {
	end := at
	for end < len(b) && b[end] != 0 {
		end += 1 + int(b[end])
	}
	for i := at; i < min(end, len(b)); i++ {
		if 'A' <= b[i] && b[i] <= 'Z' { // lengths of labels are below 'A'
			b[i] += 'a' - 'A'
		}
	}
	return end + 1
}

// prepare returns an RRSIG without its signature, and the data to sign. began is the start of the week.
func (k *Key) prepare(c canonical, began time.Time) (sig *dns.RRSIG, data []byte) {
	labels := dns.CountLabel(c.header.Name)
	if strings.HasPrefix(c.header.Name, "*.") {
		labels--
	}
	sig = &dns.RRSIG{
		Hdr:         dns.RR_Header{Name: c.header.Name, Rrtype: dns.TypeRRSIG, Class: dns.ClassINET, Ttl: c.header.Ttl},
		TypeCovered: c.header.Rrtype, Algorithm: k.DNSKEY.Algorithm, Labels: uint8(labels), OrigTtl: c.ttl,
		Inception: uint32(began.Add(-Week).Unix()), Expiration: uint32(began.Add(2 * Week).Unix()), KeyTag: k.Tag, SignerName: k.DNSKEY.Hdr.Name,
	}
	var signer [255]byte
	n, err := dns.PackDomainName(sig.SignerName, signer[:], 0, nil, false)
	if err != nil {
		panic("dnssec: the name of a zone does not pack: " + err.Error())
	}
	data = make([]byte, 0, 18+n+len(c.records))
	data = append(binary.BigEndian.AppendUint16(data, sig.TypeCovered), sig.Algorithm, sig.Labels)
	for _, number := range [...]uint32{sig.OrigTtl, sig.Expiration, sig.Inception} {
		data = binary.BigEndian.AppendUint32(data, number)
	}
	return sig, append(append(binary.BigEndian.AppendUint16(data, sig.KeyTag), signer[:n]...), c.records...)
}

// sign returns the signature of data in base64. It uses no random numbers (RFC 6979), so it is the same on all directors.
func (k *Key) sign(data []byte) (string, error) {
	if k.private == nil {
		return "", errors.New("no private key")
	}
	hash := hashes[k.DNSKEY.Algorithm]
	if hash != 0 {
		h := hash.New()
		h.Write(data)
		data = h.Sum(nil)
	}
	signature, err := k.private.Sign(nil, data, hash)
	if err != nil {
		return "", err
	}
	if key, ok := k.private.(*ecdsa.PrivateKey); ok { // DNSSEC has the two numbers side by side (RFC 6605, section 4)
		var pair struct{ R, S *big.Int }
		if _, err := asn1.Unmarshal(signature, &pair); err != nil {
			return "", err
		}
		size := key.Curve.Params().BitSize / 8
		signature = make([]byte, 2*size)
		pair.R.FillBytes(signature[:size])
		pair.S.FillBytes(signature[size:])
	}
	return base64.StdEncoding.EncodeToString(signature), nil
}
