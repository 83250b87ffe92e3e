package sshd

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
)

func (s *session) runSFTP() (code int, err error) {
	server, err := sftp.NewServer(&strictRmdir{ReadWriteCloser: s.channel})
	if err == nil {
		err = server.Serve() // it closes the channel only after an error
	}
	if err != nil {
		return 1, fmt.Errorf("sftp: %w", err)
	}
	return 0, nil
}

// sftpRmdir is the packet type SSH_FXP_RMDIR.
const sftpRmdir = 15

// strictRmdir appends a slash to the path of each request to remove a directory. Package sftp
// serves it with os.Remove, which would also delete a file or a link.
type strictRmdir struct {
	io.ReadWriteCloser
	packet io.Reader // the rest of the current one
}

func (r *strictRmdir) Read(p []byte) (n int, err error) {
	if r.packet != nil {
		if n, err = r.packet.Read(p); err != io.EOF {
			return n, err
		}
	}
	if n > 0 {
		return n, nil
	}
	if r.packet, err = nextPacket(r.ReadWriteCloser); err != nil {
		return 0, err
	}
	return r.packet.Read(p)
}

// nextPacket reads ahead only in an rmdir. A packet begins with its length and its type.
func nextPacket(from io.Reader) (io.Reader, error) {
	head := make([]byte, 5)
	if _, err := io.ReadFull(from, head); err != nil {
		return nil, err
	}
	length := int64(binary.BigEndian.Uint32(head))
	body := io.LimitReader(from, length-1)
	if head[4] == sftpRmdir {
		if length > math.MaxUint16 {
			return nil, errors.New("the path for rmdir is too long")
		}
		var request struct {
			ID   uint32
			Path string
		}
		data, err := io.ReadAll(body)
		if err = errors.Join(err, ssh.Unmarshal(data, &request)); err != nil {
			return nil, fmt.Errorf("reading an rmdir: %w", err)
		}
		if request.Path != "" {
			request.Path += "/"
		}
		data = ssh.Marshal(request)
		binary.BigEndian.PutUint32(head, uint32(len(data)+1))
		body = bytes.NewReader(data)
	}
	return io.MultiReader(bytes.NewReader(head), body), nil
}
