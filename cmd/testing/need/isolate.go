package need

import "os"

// NoUnixLogin is the setting that keeps a process away from /run/muster/logins.sock.
const NoUnixLogin = noUnixLoginVariable + "=1"

const noUnixLoginVariable = "MUSTER_NO_UNIX_LOGIN"

// The developer's machine may belong to a real cluster. A test that has no credential must not log
// in there, and a test's agent must not take the socket. Not every package has a TestMain.
func init() { _ = os.Setenv(noUnixLoginVariable, "1") }
