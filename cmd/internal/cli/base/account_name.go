package base

import (
	"os"
	"os/user"
	"strconv"
	"strings"
)

// AccountName returns what scripts call $USER.
func AccountName() string {
	if name := os.Getenv("USER"); name != "" {
		return strings.ToValidUTF8(name, "?")
	}
	if account, err := user.Current(); err == nil {
		return account.Username
	}
	return strconv.Itoa(os.Getuid())
}
