package tlsconf

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Kind is the prefix of a Token.
type Kind string

// Kinds of tokens.
const (
	KindIdentity        Kind = "mt1-"
	KindInvitation      Kind = "mi1-"
	KindGroupInvitation Kind = "mg1-" // for many uses
	KindPass            Kind = "mp1-"
	KindBrowser         Kind = "mb1-" // the session of a browser, or a ticket for one
	KindUnixLogin       Kind = "mu1-" // of a user for whom a host has vouched
)

const (
	kindLength = len(KindIdentity)
	keyDigits  = 52 // 256 bits
	maxToken   = 1024
)

// Token is a credential that a caller sends with each call. The zero value is none. It prints
// without its secret part.
type Token struct {
	Kind Kind
	// Fingerprint is that of the servers to which it may be sent.
	Fingerprint Fingerprint
	key         string // random; of a pass or a Unix login, the MAC of run
	run         string // of a pass: ".ORDER.RANK.PROOF.WORLD"; of a Unix login: ".CLAIMS"
}

// NewToken draws a token or an invitation.
func NewToken(kind Kind, f Fingerprint) Token {
	return Token{Kind: kind, Fingerprint: f, key: digits.EncodeToString(random())}
}

// ErrToken is the error of a text that is no token.
var ErrToken = errors.New("this is not a Muster token or invitation; make sure that you copied all of it")

// ParseToken parses a result of Text.
func ParseToken(text string) (Token, error) {
	const key, run = kindLength + fingerprintDigits, kindLength + fingerprintDigits + keyDigits
	if len(text) < run || len(text) > maxToken ||
		strings.ContainsFunc(text[kindLength:run], func(r rune) bool { return (r < '0' || r > '9') && (r < 'a' || r > 'v') }) {
		return Token{}, ErrToken
	}
	t := Token{Kind(text[:kindLength]), text[kindLength:key], text[key:run], text[run:]}
	_, isPass := t.Run()
	isDrawn := t.run == "" && (t.Kind == KindIdentity || t.Kind == KindBrowser || t.IsInvitation())
	if isPass || isDrawn || t.claims() != nil {
		return t, nil
	}
	return Token{}, ErrToken
}

// Text returns the whole token.
func (t Token) Text() string { return string(t.Kind) + t.Fingerprint + t.key + t.run }

func (t Token) String() string { return string(t.Kind) + Short(t.Fingerprint) + "…" }

// IsInvitation reports whether t is an invitation for one use or for many.
func (t Token) IsInvitation() bool { return t.Kind == KindInvitation || t.Kind == KindGroupInvitation }

// Hash returns what the state stores of a token. It omits the fingerprint, which a rotation
// changes.
func (t Token) Hash() []byte {
	sum := sha256.Sum256([]byte(string(t.Kind) + t.key))
	return sum[:]
}

// Run is one run of a rank.
type Run struct {
	World string
	Rank  uint32
	Order uint64 // the spawn order
	Proof string // with which the program joins; it has no dot
}

// Pass returns the pass of a run.
func (s *Secret) Pass(r Run) Token {
	// Names of worlds may have any letter, but the metadata of gRPC only ASCII.
	run := fmt.Sprintf(".%d.%d.%s.%s", r.Order, r.Rank, r.Proof, digits.EncodeToString([]byte(r.World)))
	return Token{KindPass, s.fingerprint, digits.EncodeToString(mac(s.passKey, run)), run}
}

// Run returns the run that a pass names. It does not verify the pass.
func (t Token) Run() (r Run, ok bool) {
	parts := strings.Split(t.run, ".")
	if t.Kind != KindPass || len(parts) != 5 || parts[0] != "" {
		return Run{}, false
	}
	order, err1 := strconv.ParseUint(parts[1], 10, 64)
	rank, err2 := strconv.ParseUint(parts[2], 10, 32)
	world, err3 := digits.DecodeString(parts[4])
	return Run{World: string(world), Rank: uint32(rank), Order: order, Proof: parts[3]}, errors.Join(err1, err2, err3) == nil
}

// Issued reports whether a pass was made with this secret.
func (s *Secret) Issued(pass Token) bool {
	return pass.Kind == KindPass && hmac.Equal([]byte(pass.key), []byte(digits.EncodeToString(mac(s.passKey, pass.run))))
}

// UnixLogin returns the token of a Unix login, which carries claims of at most 588 bytes.
func (s *Secret) UnixLogin(claims []byte) Token {
	run := "." + digits.EncodeToString(claims)
	return Token{KindUnixLogin, s.fingerprint, digits.EncodeToString(mac(s.loginKey, run)), run}
}

// Claims returns the claims of a Unix login; nil unless this secret has made the token.
func (s *Secret) Claims(t Token) []byte {
	claims := t.claims()
	if claims == nil || !hmac.Equal([]byte(t.key), []byte(s.UnixLogin(claims).key)) {
		return nil
	}
	return claims
}

// claims returns the claims of a Unix login without verifying them; nil for any other token.
func (t Token) claims() []byte {
	text, hasDot := strings.CutPrefix(t.run, ".")
	if t.Kind != KindUnixLogin || !hasDot {
		return nil
	}
	claims, err := digits.DecodeString(text)
	if err != nil || len(claims) == 0 {
		return nil
	}
	return claims
}
