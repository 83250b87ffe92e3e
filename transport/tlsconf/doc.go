// Package tlsconf derives a cluster's certificates and keys from its secret, and makes and checks
// credentials.
//
// A Secret determines a certificate authority, so nodes with the same secret trust each other
// before they have met. A Keyring has the secrets of a process: one, or two during a rotation.
// Tokens, invitations and passes begin with the Fingerprint of the authority, by which a Client
// recognises its servers. Neither addresses nor clocks matter for that. A Server answers
// handshakes, also with an operator's own certificate.
//
// The package establishes identities. Their rights are in package fsm.
package tlsconf
