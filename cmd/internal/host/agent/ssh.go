package agent

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const featureSSH = "ssh"

// asSSHServer returns the order of the command that serves SSH beside a run: see package sshd.
func asSSHServer(one *run, order *musterv1.ExecSpawn) (*musterv1.ExecSpawn, error) {
	muster, err := binaryFor(one.credential(), one.progress.path)
	if err != nil {
		return nil, fmt.Errorf("prepare the SSH server: %w", err)
	}
	server := proto.CloneOf(order)
	server.Command = [][]byte{[]byte("/bin/sh"), []byte("-c"), []byte(shellScript), []byte("muster"), []byte(muster), []byte("ssh-server")}
	return server, nil
}
