// Package loginsocket is the protocol with which a process gets a token for its Unix user from the
// agent of its machine. Package client uses it by itself, so most programs do not need it.
//
// Each message is one line of JSON:
//
//	agent   Greeting   which cluster this is; a client that wants no more hangs up
//	client  {}         asks for a token
//	agent   Answer     the token, or why there is none
//
// The request is empty because the kernel tells the agent who is calling. _unix_login.py has the
// same client in Python.
//
// The socket's file shows whether logins are on. An agent that ends leaves the file behind, so a
// refused connection means "try again", and a missing file means that logins are off.
package loginsocket
