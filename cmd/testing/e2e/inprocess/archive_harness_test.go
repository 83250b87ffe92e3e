package inprocess

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system/archives"
	"muster/transport/client"
)

// frozen is an archive with its content.
type frozen struct {
	*musterv1.Archive
	content []byte
}

// freeze returns an archive of one file whose bytes depend on its name, and do not compress.
func freeze(t *testing.T, name string, size int) frozen {
	var b bytes.Buffer
	compressed, _ := gzip.NewWriterLevel(&b, gzip.NoCompression)
	files := tar.NewWriter(compressed)
	require.NoError(t, files.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(size)}))
	_, err := io.CopyN(files, rand.NewChaCha8(sha256.Sum256([]byte(name))), int64(size))
	require.NoError(t, err)
	require.NoError(t, files.Close())
	require.NoError(t, compressed.Close())
	hash := sha256.Sum256(b.Bytes())
	return frozen{&musterv1.Archive{Hash: hash[:], Bytes: uint64(b.Len()), UnpackedBytes: uint64(size)}, b.Bytes()}
}

func (f frozen) upload(t *testing.T, cl *client.Client) error {
	return cl.Cluster().UploadArchive(Soon(t), f.Archive, bytes.NewReader(f.content), nil)
}

// uploadTo uploads to one server, without retries.
func (f frozen) uploadTo(t *testing.T, c *Cluster, m *Member) error {
	stream := f.begin(t, c, m)
	for piece := range slices.Chunk(f.content, 64<<10) {
		_ = stream.Send(&musterv1.UploadArchiveRequest{Body: &musterv1.UploadArchiveRequest_Data{Data: piece}}) // the answer has the reason
	}
	_, err := stream.CloseAndRecv()
	return err
}

// begin sends only the description.
func (f frozen) begin(t *testing.T, c *Cluster, m *Member) musterv1grpc.ArchiveService_UploadArchiveClient {
	stream, err := musterv1grpc.NewArchiveServiceClient(c.Conn(m)).UploadArchive(Soon(t))
	require.NoError(t, err)
	_ = stream.Send(&musterv1.UploadArchiveRequest{Body: &musterv1.UploadArchiveRequest_Archive{Archive: f.Archive}})
	return stream
}

// submit uploads the archive, and creates a world with it.
func (f frozen) submit(t *testing.T, cl *client.Client, world string) {
	t.Helper()
	require.NoError(t, f.upload(t, cl))
	CreateGang(t, cl, world, 1, 1, f.name)
}

func (f frozen) name(u *musterv1.UpsertWorldRequest) { u.Spec.Upload = &musterv1.Upload{Hash: f.Hash} }

func (f frozen) isFound(t *testing.T, cl *client.Client) bool {
	t.Helper()
	r, err := cl.Cluster().FindArchive(Soon(t), &musterv1.FindArchiveRequest{Hash: f.Hash})
	require.NoError(t, err)
	return r.Stored
}

func (f frozen) requireServed(t *testing.T, cl *client.Client, world string) {
	t.Helper()
	var got bytes.Buffer
	require.NoError(t, cl.Cluster().DownloadArchive(Soon(t), world, 0, &got))
	require.True(t, bytes.Equal(f.content, got.Bytes()), "the content differs")
}

// isOn reports whether all these servers have an intact copy.
func (f frozen) isOn(members ...*Member) bool {
	for _, m := range members {
		content, err := m.archives.Open(archives.Hash(f.Hash))
		if err != nil {
			return false
		}
		got, _ := io.ReadAll(io.NewSectionReader(content, 0, content.Size()))
		if _ = content.Close(); !bytes.Equal(got, f.content) {
			return false
		}
	}
	return true
}

// damage changes one bit of a server's copy.
func (f frozen) damage(t *testing.T, m *Member) {
	draft, err := m.archives.Create()
	require.NoError(t, err)
	defer draft.Discard()
	changed := slices.Clone(f.content)
	changed[len(changed)/2] ^= 1
	_, err = draft.Write(changed)
	require.NoError(t, err)
	require.NoError(t, draft.Commit(archives.Hash(f.Hash)))
}

func (f frozen) lose(t *testing.T, members ...*Member) {
	for _, m := range members {
		require.NoError(t, m.archives.Remove(archives.Hash(f.Hash)))
	}
}

func requireNoCopies(t *testing.T, c *Cluster) {
	t.Helper()
	for _, m := range c.Members {
		held, err := m.archives.List()
		require.NoError(t, err)
		require.Empty(t, held, m.Name)
	}
}

// disks sets the free space of servers by name. It is ample by default.
type disks struct{ free sync.Map }

func (d *disks) configure(cfg *node.Config) {
	name := cfg.Name
	cfg.FreeBytes = func() (int64, error) {
		free, _ := d.free.LoadOrStore(name, int64(1<<40))
		return free.(int64), nil
	}
	if name > "n3" {
		cfg.Peers, cfg.Join = nil, []string{"n1:7380", "n2:7380", "n3:7380"}
	}
}

// fill leaves a server its reserve, and little more.
func (d *disks) fill(name string) { d.free.Store(name, int64(node.DefaultMinFree+100)) }
func (d *disks) clear()           { d.free.Clear() }

// addServer starts an empty server that joins. The cluster must use disks.configure.
func (c *Cluster) addServer(name string) *Member {
	m := c.addMember(name)
	c.Start(m)
	return m
}

// leaderAndFollowers returns the first three servers, the leader first.
func (c *Cluster) leaderAndFollowers() (leader, first, second *Member) {
	i := slices.Index(c.Members, c.Leader())
	c.RequireConverged()
	return c.Members[i], c.Members[(i+1)%3], c.Members[(i+2)%3]
}

// removal returns the request that removes a server.
func (c *Cluster) removal(m *Member, successor string) *musterv1.RemoveNodeRequest {
	members := c.Leader().Node.Members()
	i := slices.IndexFunc(members, func(s *musterv1.ClusterMember) bool { return s.Name == m.Name })
	return &musterv1.RemoveNodeRequest{ServerId: members[i].ServerId, Successor: successor}
}
