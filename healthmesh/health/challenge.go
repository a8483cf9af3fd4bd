package health

// A Challenge is a TXT record with which a client proves to a certificate authority that it controls a name (DNS-01; RFC 8555, section 8.4).
type Challenge struct {
	Name string // absolute, lower case; it begins with "_acme-challenge."
	Text string
}

// MaxChallengeText is the most bytes of a challenge's text: one string of a TXT record. The texts of ACME have 43.
const MaxChallengeText = 255

// A ChallengeChange adds or removes a challenge. A removal without a text removes all challenges of the name.
type ChallengeChange struct {
	Challenge
	Remove bool
}
