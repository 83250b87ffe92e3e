package simulation

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"path"
	"slices"
	"time"

	hostmachine "muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
)

// maxUnpacking is how long a file of an upload may take, so that faults can strike meanwhile.
const maxUnpacking = 200 * time.Millisecond

func (m *agentMachine) Create(name string) (io.WriteCloser, error) {
	f := &growingFile{machine: m, name: name}
	_, err := f.Write(nil)
	return f, err
}

// growingFile is a file that is open for writing.
type growingFile struct {
	machine *agentMachine
	name    string
	data    []byte
}

func (f *growingFile) Write(p []byte) (int, error) {
	f.data = slices.Concat(f.data, p)
	if err := f.machine.WriteFile(f.name, f.data, hostmachine.Unsynced); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (*growingFile) Close() error { return nil }

// Unpack knows only archives with regular files at their top, as the workload makes them.
func (m *agentMachine) Unpack(dir, name string, content io.Reader, a *musterv1.Archive, _ *hostmachine.User) error {
	var packed bytes.Buffer
	if err := archive.Check(io.TeeReader(content, &packed), a); err != nil {
		return err
	}
	if err := m.MkdirAll(path.Join(dir, name)); err != nil {
		return err
	}
	m.cluster.moments.pass(uploadUnpacked, m.name)
	inflated, err := gzip.NewReader(&packed)
	for files := tar.NewReader(inflated); err == nil; {
		var h *tar.Header
		if h, err = files.Next(); err == nil {
			time.Sleep(m.cluster.chance.upTo(maxUnpacking))
			data, _ := io.ReadAll(files) // it was checked
			err = m.WriteFile(path.Join(dir, name, h.Name), data, hostmachine.Unsynced)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (m *agentMachine) Sync(string) error {
	if err := m.write(); err != nil {
		return err
	}
	f := &m.files
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, entry := range f.entries {
		synced := *entry
		synced.synced = true
		f.entries[name] = &synced
	}
	f.journal = nil
	return nil
}
