package loginsocket

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"muster/transport/input"
)

// The socket and its directory.
const (
	Dir  = "/run/muster"
	Path = Dir + "/logins.sock"
)

// AnswerValid is how long the agent gives the same token to all processes of a user.
const AnswerValid = time.Second

// maxBytes bounds what a client reads from one connection.
const maxBytes = 64 << 10

// Greeting describes the agent's cluster.
type Greeting struct {
	Servers []string `json:"servers"`
	// Fingerprint identifies the CA of the servers.
	Fingerprint string `json:"fingerprint"`
}

// Answer has either a token or an error.
type Answer struct {
	Token string `json:"token,omitempty"`
	// Seconds is how long the token lasts from now. A duration needs no synchronized clocks.
	Seconds float64 `json:"seconds,omitempty"`
	Error   string  `json:"error,omitempty"`
	// Retry means that the error is an outage, and not a refusal.
	Retry bool `json:"retry,omitempty"`
}

// ErrOff means that this machine has no socket that a client may trust.
var ErrOff = errors.New("this machine does not offer Unix logins")

// IsDisabled reports whether MUSTER_NO_UNIX_LOGIN tells this process to leave the socket alone.
func IsDisabled() bool { return input.IsTrue(os.Getenv("MUSTER_NO_UNIX_LOGIN")) }

// IsOffered reports whether the socket exists, and root owns it. Its agent may be down.
func IsOffered() bool {
	if IsDisabled() || !IsDirSafe() {
		return false
	}
	file, err := os.Lstat(Path)
	return err == nil && file.Mode().Type() == os.ModeSocket && belongsToRoot(file)
}

// IsDirSafe reports whether Dir exists, and only root can change it.
func IsDirSafe() bool {
	const writableByOthers = 0o022
	dir, err := os.Lstat(Dir)
	return err == nil && dir.IsDir() && dir.Mode()&writableByOthers == 0 && belongsToRoot(dir)
}

// Call connects to the agent, and passes its greeting to wantsToken. If that returns true, Call
// asks for a token, and returns the answer.
func Call(ctx context.Context, wantsToken func(Greeting) bool) (answer Answer, err error) {
	if !IsOffered() {
		return answer, ErrOff
	}
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", Path)
	if err != nil {
		return answer, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	messages := json.NewDecoder(io.LimitReader(conn, maxBytes))
	var greeting Greeting
	err = messages.Decode(&greeting)
	if err == nil && wantsToken(greeting) {
		_, _ = io.WriteString(conn, "{}\n") // if this fails, so does the read
		err = messages.Decode(&answer)
	}
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
	}
	return answer, err
}
