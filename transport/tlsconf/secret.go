package tlsconf

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base32"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strings"
	"time"

	"muster/transport/smallfile"
)

const (
	secretPrefix             = "muster-secret-1-"
	seedBytes, checksumBytes = 32, 3
	// fingerprintDigits have 130 bits.
	fingerprintDigits = 26
	authorityName     = "Muster cluster"
)

var digits = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// The validity of all certificates of a cluster. The end is that of RFC 5280 for "no expiry".
var notBefore, notAfter = time.Unix(0, 0), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// Fingerprint is the beginning of the SHA-256 of an authority's public key.
type Fingerprint = string

// Short returns the four digits of a fingerprint that messages show.
func Short(f Fingerprint) string { return f[:min(len(f), 4)] }

func fingerprintOf(c *x509.Certificate) Fingerprint {
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	return digits.EncodeToString(sum[:])[:fingerprintDigits]
}

// Secret is the secret of a cluster, with the keys that derive from it. It never changes, and it
// prints as its short fingerprint.
type Secret struct {
	seed                      []byte
	key                       *ecdsa.PrivateKey
	authority                 *x509.Certificate
	fingerprint               Fingerprint
	passKey, ivKey, cipherKey []byte
	loginKey                  []byte
	// nodeServerName is the server name by which nodes skip the queue of handshakes. It proves nothing
	// else, since it travels in the clear.
	nodeServerName string
}

// NewSecret draws a secret.
func NewSecret() *Secret { return derive(random()) }

// ParseSecrets parses secrets that white space separates, in UTF-8, or in UTF-16 with its byte
// order mark. Errors do not repeat the text.
func ParseSecrets(text string) ([]*Secret, error) {
	text, err := smallfile.Text(text)
	if err != nil {
		return nil, err
	}
	var secrets []*Secret
	for word := range strings.FieldsSeq(text) {
		b, err := digits.DecodeString(strings.TrimPrefix(word, secretPrefix))
		if err != nil || len(b) < seedBytes || secretText(b[:seedBytes]) != word {
			return nil, fmt.Errorf("secret %d is damaged; copy it again, or make one with 'muster secret new'", len(secrets)+1)
		}
		secrets = append(secrets, derive(b[:seedBytes]))
	}
	if len(secrets) == 0 {
		return nil, errors.New("it is empty; make a secret with 'muster secret new'")
	}
	return secrets, nil
}

// Text returns the secret as a file has it, without the end of the line.
func (s *Secret) Text() string { return secretText(s.seed) }

func secretText(seed []byte) string {
	sum := sha256.Sum256(seed)
	return secretPrefix + digits.EncodeToString(slices.Concat(seed, sum[:checksumBytes]))
}

func (s *Secret) String() string { return Short(s.fingerprint) }

// Fingerprint returns that of the secret's authority.
func (s *Secret) Fingerprint() Fingerprint { return s.fingerprint }

// AuthorityPEM returns the certificate of the authority, which is the same on every node.
func (s *Secret) AuthorityPEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.authority.Raw}))
}

func derive(seed []byte) *Secret {
	key := func(label string) []byte { return must(hkdf.Key(sha256.New, seed, nil, "muster 1 "+label, 32)) }
	s := &Secret{
		seed: seed, passKey: key("passes"), ivKey: key("variables iv"), cipherKey: key("variables cipher"),
		loginKey:       key("unix logins"),
		nodeServerName: digits.EncodeToString(key("node server name")[:10]) + "." + ServerName,
	}
	for i := 0; s.key == nil; i++ { // one candidate in 2^32 is no key of P-256
		s.key, _ = ecdsa.ParseRawPrivateKey(elliptic.P256(), key(fmt.Sprint("authority ", i)))
	}
	template := s.template()
	s.authority = must(x509.ParseCertificate(s.sign(template, template, s.key)))
	s.fingerprint = fingerprintOf(s.authority)
	return s
}

// template fixes every field of the authority's certificate, since defaults depend on Go's version.
func (s *Secret) template() *x509.Certificate {
	sum := sha256.Sum256(must(s.key.PublicKey.Bytes()))
	return &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(sum[:16]), SubjectKeyId: sum[:20],
		Subject:   pkix.Name{CommonName: authorityName, SerialNumber: hex.EncodeToString(sum[:8])},
		NotBefore: notBefore, NotAfter: notAfter, SignatureAlgorithm: x509.ECDSAWithSHA256,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
}

// sign returns a certificate for a key. Without a source of randomness the signature follows RFC
// 6979.
func (s *Secret) sign(template, parent *x509.Certificate, key *ecdsa.PrivateKey) []byte {
	return must(x509.CreateCertificate(nil, template, parent, &key.PublicKey, s.key))
}

// issue returns a certificate with a new key. previous may be nil. Otherwise the chain ends at that
// authority, so that its clients learn this one.
func (s *Secret) issue(name Name, previous *Secret) *tls.Certificate {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(random()[:16]), Subject: pkix.Name{CommonName: ServerName},
		URIs: []*url.URL{{Scheme: scheme, Opaque: string(name)}}, NotBefore: notBefore, NotAfter: notAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if name.Node() != "" {
		template.DNSNames, template.ExtKeyUsage = []string{ServerName}, append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	chain := [][]byte{s.sign(template, s.authority, key), s.authority.Raw}
	if previous != nil {
		chain = [][]byte{chain[0], previous.sign(s.template(), previous.authority, s.key), previous.authority.Raw}
	}
	return &tls.Certificate{Certificate: chain, PrivateKey: key}
}

// Seal encrypts the value of a variable. Equal arguments give equal results: a MAC of all three
// serves as the IV (the SIV construction of Rogaway and Shrimpton).
func (s *Secret) Seal(world, name string, value []byte) []byte {
	iv := s.iv(world, name, value)
	return slices.Concat(iv, s.crypt(iv, value))
}

// Open decrypts a result of Seal. ok is false if that had another secret, world or name.
func (s *Secret) Open(world, name string, sealed []byte) (value []byte, ok bool) {
	if len(sealed) < aes.BlockSize {
		return nil, false
	}
	iv := sealed[:aes.BlockSize]
	value = s.crypt(iv, sealed[aes.BlockSize:])
	if !hmac.Equal(iv, s.iv(world, name, value)) {
		return nil, false
	}
	return value, true
}

func (s *Secret) iv(world, name string, value []byte) []byte {
	return mac(s.ivKey, fmt.Sprintf("%d:%s%d:%s%s", len(world), world, len(name), name, value))[:aes.BlockSize]
}

func (s *Secret) crypt(iv, in []byte) []byte {
	out := make([]byte, len(in))
	cipher.NewCTR(must(aes.NewCipher(s.cipherKey)), iv).XORKeyStream(out, in)
	return out
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

func random() []byte {
	b := make([]byte, seedBytes)
	_, _ = rand.Read(b) // never fails
	return b
}

// must is for calls that fail only if this package gives them wrong arguments.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
