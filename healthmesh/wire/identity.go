package wire

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"github.com/nearcast/nearcast/internal/file"
)

// A PublicKey names a node that signs (ed25519, RFC 8032): 32 bytes.
type PublicKey [ed25519.PublicKeySize]byte

// String is the form of the configuration file: base64, 44 characters.
func (k PublicKey) String() string { return base64.StdEncoding.EncodeToString(k[:]) }

// ParsePublicKey reads the form of the configuration file.
func ParsePublicKey(text string) (PublicKey, error) {
	var k PublicKey
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil || len(b) != len(k) {
		return k, fmt.Errorf("%q is not base64 of the %d bytes of a public key", text, len(k))
	}
	return PublicKey(b), nil
}

// A KeyID tells which of several keys made a signature: the first bytes of the key's hash.
type KeyID [keyIDBytes]byte

const keyIDBytes = 4

// ID returns the id of the key.
func (k PublicKey) ID() KeyID {
	sum := sha256.Sum256(k[:])
	return KeyID(sum[:keyIDBytes])
}

// SignatureBytes is what a signature adds to a message: the id of the key and the signature.
const SignatureBytes = keyIDBytes + ed25519.SignatureSize

const MaxKeyFile = 4096 // bytes of a file with keys

// An Identity is what a node signs with. Nil signs nothing.
type Identity struct {
	private ed25519.PrivateKey
	public  PublicKey
	id      KeyID
}

// NewIdentity makes a new identity.
func NewIdentity() *Identity {
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed) // never fails
	return identityOf(seed)
}

// Private is the identity as a line of its file: base64 of 32 bytes.
func (i *Identity) Private() string { return base64.StdEncoding.EncodeToString(i.private.Seed()) }

func identityOf(seed []byte) *Identity {
	i := &Identity{private: ed25519.NewKeyFromSeed(seed)}
	i.public = PublicKey(i.private.Public().(ed25519.PublicKey))
	i.id = i.public.ID()
	return i
}

// ParseIdentity reads a line that Private made.
func ParseIdentity(line string) (*Identity, error) {
	seed, err := base64.StdEncoding.DecodeString(line)
	if err != nil || len(seed) != ed25519.SeedSize { // the line stays out of the error: it may be most of a key
		return nil, fmt.Errorf("not base64 of %d bytes", ed25519.SeedSize)
	}
	return identityOf(seed), nil
}

// LoadIdentity reads an identity's file; none if path is "".
func LoadIdentity(path string) (*Identity, error) {
	if path == "" {
		return nil, nil
	}
	text, err := file.Read(path, MaxKeyFile)
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	i, err := ParseIdentity(string(bytes.TrimSpace(text)))
	if err != nil {
		return nil, fmt.Errorf("identity file %s: %w", path, err)
	}
	return i, nil
}

// KeyID names the public key. It is zero without an identity.
func (i *Identity) KeyID() KeyID {
	if i == nil {
		return KeyID{}
	}
	return i.id
}

// Public is the key that others know the identity by.
func (i *Identity) Public() PublicKey { return i.public }

// Signer returns the private key, for TLS.
func (i *Identity) Signer() crypto.Signer { return i.private }

// The contexts of signatures: one made for a use means nothing in another.
const (
	ContextReport  = "nearcast report 2\x00"
	ContextOrders  = "nearcast orders 2\x00"
	ContextKeyring = "nearcast keyring 2\x00"
	ContextOffer   = "nearcast offer 1\x00"
	ContextMember  = "nearcast member 1\x00"

	ContextNumbers    = "nearcast numbers 1\x00"
	ContextDemand     = "nearcast demand 1\x00"
	ContextChallenges = "nearcast challenges 1\x00"
	ContextLists      = "nearcast lists 1\x00"
)

// Sign appends the id of the key and the signature of message in a context to it; without an identity, nothing.
func (i *Identity) Sign(context string, message []byte) []byte {
	if i == nil {
		return message
	}
	s := ed25519.Sign(i.private, append([]byte(context), message...))
	return append(append(message, i.id[:]...), s...)
}

// Keys are public keys by id.
type Keys map[KeyID]PublicKey

// Has says whether a signature names one of the keys. It does not check the signature, which takes much longer.
func (all Keys) Has(signature []byte) bool {
	if len(signature) != SignatureBytes {
		return false
	}
	_, ok := all[KeyID(signature)]
	return ok
}

// Verify says whether signature, as sign appends it, is of message in the context by one of the keys.
func (all Keys) Verify(context string, message, signature []byte) bool {
	if len(signature) != SignatureBytes {
		return false
	}
	k, known := all[KeyID(signature)]
	return known && ed25519.Verify(k[:], append([]byte(context), message...), signature[keyIDBytes:])
}

func KeysOf(list []PublicKey) Keys {
	all := make(Keys, len(list))
	for _, k := range list {
		all[k.ID()] = k
	}
	return all
}
