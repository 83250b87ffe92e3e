// Package bounds has the limits of excerpts and series, on which hosts and servers agree. It
// imports only the messages, so that the agent does not depend on the state machine.
package bounds
