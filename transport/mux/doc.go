// Package mux lets one listening port serve gRPC, the connections between nodes, and HTTP.
//
// The first byte of a connection selects the protocol. After 0x16 the Mux does a TLS handshake, and
// the ALPN name selects the service. Without TLS, gRPC begins with 'P' (of "PRI * HTTP/2.0"), nodes
// with 'M' (of "MUSTERP1"), and HTTP with 'G' (of "GET"). RemoteOf returns what a connection has
// proven. Each service refuses plain connections itself, so that its clients can read why.
//
// Each stage before a caller is identified has a deadline and a bounded number of slots. All
// connections together have slots too, apart from those of nodes. When the slots are taken, a new
// connection evicts another one (see Slots) and is never refused.
package mux
