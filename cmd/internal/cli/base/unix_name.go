package base

import (
	"os"
	"os/user"
	"strconv"
	"strings"
)

// UnixName returns what scripts call $USER.
func UnixName() string {
	if name := os.Getenv("USER"); name != "" {
		return strings.ToValidUTF8(name, "?")
	}
	if account, err := user.Current(); err == nil {
		return account.Username
	}
	return strconv.Itoa(os.Getuid())
}
