package sshd

import (
	"bytes"
	"context"
	"crypto/rand"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestSFTP_ServesTheClientOfOpenSSH(t *testing.T) {
	needOpenSSHServer(t)
	need.Command(t, "install openssh-client, 9.0 or later", "sh", "-c",
		"touch a && echo cp a b | sftp -b - -D "+openSSHServer)
	data := make([]byte, 3*sftpMaxData+17)
	_, _ = rand.Read(data) // cannot fail
	for _, row := range []struct{ command, options string }{
		{"get", ""},
		{"get", "-B 262144"},
		{"get", "-B 1048576"},
		{"put", ""},
		{"cp", ""},
	} {
		t.Run(row.command+row.options, func(t *testing.T) {
			c := newSFTPClient(t)
			require.NoError(t, os.WriteFile("original", data, 0o600))
			runOpenSSHClient(c, row.command+" original copy", strings.Fields(row.options))
			copied, err := os.ReadFile("copy")
			require.NoError(t, err)
			require.True(t, bytes.Equal(data, copied), "the copy differs")
		})
	}
}

// runOpenSSHClient hands the client's connection to sftp, for a command that must succeed.
func runOpenSSHClient(c sftpClient, command string, options []string) {
	// sftp takes this script for its server. The first cat ends with the connection.
	const relay = "#!/bin/sh\ncat <&3 2>/dev/null 4>&- &\nexec cat >&4\n"
	require.NoError(c.t, os.WriteFile("relay", []byte(relay), 0o700))
	ctx, cancel := context.WithTimeout(c.t.Context(), need.Patience)
	defer cancel()
	sftp := exec.CommandContext(ctx, "sftp", append(options, "-b", "-", "-D", "./relay")...)
	sftp.Stdin = strings.NewReader(command + "\n")
	sftp.ExtraFiles = []*os.File{c.in.(*os.File), c.to.(*os.File)}
	out, err := sftp.CombinedOutput()
	require.NoError(c.t, err, "%s", out)
}
