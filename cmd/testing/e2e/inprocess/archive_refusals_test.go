package inprocess

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

func TestArchive_BadUploads(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		_, follower, _ := c.leaderAndFollowers()
		good := freeze(t, "train.py", 100<<10)
		changed := func(change func(*frozen)) frozen {
			f := frozen{proto.CloneOf(good.Archive), slices.Clone(good.content)}
			change(&f)
			return f
		}
		for want, f := range map[string]frozen{
			"the limit is 256.0 MiB":       changed(func(f *frozen) { f.UnpackedBytes = 256<<20 + 1 }),
			"the archive has 1.0 GiB":      changed(func(f *frozen) { f.Bytes = 1 << 30 }),
			"no archive has that size":     changed(func(f *frozen) { f.Bytes = 1 << 63 }),
			"its hash has 31 bytes":        changed(func(f *frozen) { f.Hash = f.Hash[1:] }),
			"does not match its hash":      changed(func(f *frozen) { f.Hash[0]++ }),
			"cut off after 5000 of":        changed(func(f *frozen) { f.content = f.content[:5000] }),
			"more than the declared 5000 ": changed(func(f *frozen) { f.Bytes = 5000 }),
			"more than the declared 10 ":   changed(func(f *frozen) { f.UnpackedBytes = 10 }),
			"not a complete tar file":      changed(func(f *frozen) { clear(f.content) }),
			"leads outside":                freeze(t, "../outside", 10),
		} {
			began := time.Now()
			err := f.uploadTo(t, c, follower)
			require.ErrorContains(t, err, want)
			require.Equal(t, musterv1.Reason_REASON_INVALID, Reason(err), want)
			require.Less(t, time.Since(began), time.Second, want)
		}
		for _, size := range []int{0, 512<<10 + 1} {
			stream := good.begin(t, c, follower)
			_ = stream.Send(&musterv1.UploadArchiveRequest{Body: &musterv1.UploadArchiveRequest_Data{Data: make([]byte, size)}})
			_, err := stream.CloseAndRecv()
			require.ErrorContains(t, err, "send 1 to 524288 in each message")
		}
		conn := c.Conn(follower)
		for _, q := range []proto.Message{
			&musterv1.UploadArchiveRequest{}, &musterv1.FindArchiveRequest{Hash: []byte{1}}, &musterv1.DownloadArchiveRequest{},
			&musterv1.HeldArchivesRequest{Archive: &musterv1.Archive{}}, &musterv1.CopyArchiveRequest{}, &musterv1.CommitArchiveRequest{},
		} {
			require.Equal(t, musterv1.Reason_REASON_INVALID, Reason(call(t, conn, q)), "%T", q)
		}

		stalled := []musterv1grpc.ArchiveService_UploadArchiveClient{good.begin(t, c, follower), good.begin(t, c, follower)}
		time.Sleep(time.Second)
		require.ErrorContains(t, good.uploadTo(t, c, follower), "and 2 for one caller")
		for _, stream := range stalled {
			require.ErrorContains(t, stream.RecvMsg(&musterv1.UploadArchiveResponse{}), "has stalled for 20s")
		}
		requireNoCopies(t, c)

		require.NoError(t, good.uploadTo(t, c, follower))
		CreateGang(t, c.Client(), "w", 1, 1, good.name)
		require.ErrorContains(t, call(t, conn, &musterv1.DownloadArchiveRequest{World: "w", Offset: good.Bytes + 1}), "offset")
	})
}

// The stalled uploads of one team leave room for those of another.
func TestArchive_TeamsShareTransfers(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		f, server := freeze(t, "train.py", 1<<10), c.Leader()
		begin := func(as client.Config) musterv1grpc.ArchiveService_UploadArchiveClient {
			stream, err := musterv1grpc.NewArchiveServiceClient(c.ConnAs(as, server)).UploadArchive(t.Context())
			require.NoError(t, err)
			require.NoError(t, stream.Send(&musterv1.UploadArchiveRequest{Body: &musterv1.UploadArchiveRequest_Archive{Archive: f.Archive}}))
			return stream
		}
		blue := c.Identity("dan", Operator, "blue")
		ann, bob, cat := c.Identity("ann", Operator, "red"), c.Identity("bob", Operator, "red"), c.Identity("cat", Operator, "red")
		for _, as := range []client.Config{ann, ann, bob, bob} {
			begin(as)
		}
		time.Sleep(time.Second)
		require.ErrorContains(t, begin(cat).RecvMsg(&musterv1.UploadArchiveResponse{}), "half as many for one team")
		stream := begin(blue)
		require.NoError(t, stream.Send(&musterv1.UploadArchiveRequest{Body: &musterv1.UploadArchiveRequest_Data{Data: f.content}}))
		_, err := stream.CloseAndRecv()
		require.NoError(t, err)
	})
}

func TestArchive_FullDisks(t *testing.T) {
	d := &disks{}
	Bubble(t, d.configure, func(t *testing.T, c *Cluster) {
		cl, f := c.Client(), freeze(t, "train.py", 1000)
		leader, first, second := c.leaderAndFollowers()
		d.fill(first.Name)
		d.fill(second.Name)
		time.Sleep(2 * time.Second)
		began := time.Now()
		err := f.upload(t, cl)
		require.Equal(t, musterv1.Reason_REASON_DISK, client.RefusalOf(err).GetReason())
		require.ErrorContains(t, err, "would leave less than --min-free")
		require.Less(t, time.Since(began), time.Second)
		requireNoCopies(t, c)
		require.False(t, f.isFound(t, cl))

		d.free.Delete(first.Name)
		time.Sleep(2 * time.Second)
		require.NoError(t, f.upload(t, cl), "a majority has room")
		require.True(t, f.isOn(leader, first))
		require.False(t, f.isOn(second))
	})
}

func TestArchive_Shares(t *testing.T) {
	OneNode(t, func(cfg *node.Config) {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.UploadSpaceBytes = 100 << 10
	}, func(t *testing.T, c *Cluster) {
		ann := c.ClientAs(c.Identity("ann", musterv1.Grant_ROLE_USER, "red"), "ann")
		bob := c.ClientAs(c.Identity("bob", musterv1.Grant_ROLE_USER, "blue"), "bob")
		first, second := freeze(t, "first", 30<<10), freeze(t, "second", 30<<10)
		first.submit(t, ann, "w")
		require.ErrorContains(t, second.upload(t, ann), "may have no more than remains free for others")
		require.False(t, first.isFound(t, bob), "each team has its own")
		require.NoError(t, freeze(t, "other", 10<<10).upload(t, bob))

		StopWorld(t, ann, "w")
		require.Error(t, second.upload(t, ann), "an ended world keeps its archive")
		_, err := ann.Cluster().DeleteWorld(Soon(t), &musterv1.DeleteWorldRequest{World: "w"})
		require.NoError(t, err)
		require.NoError(t, second.upload(t, ann))
		require.False(t, first.isFound(t, ann))
	})
}

// reachUpload is the attack on the archive of a user of team red, whose world runs on host b.
func reachUpload(s *scene) func() {
	const user = musterv1.Grant_ROLE_USER
	owner, mate, other := s.Identity("uma", user, "red"), s.Identity("mate", user, "red"), s.Identity("eve", Operator, "blue")
	reader, runner, idle := s.Identity("reader", Reader, ""), s.Identity("b", HostRole, "red"), s.Identity("c", HostRole, "red")
	f, host := freeze(s.t, "secret.py", 1000), NewAgent()
	host.Offer.Features = []string{"unprivileged", "upload"}
	host.JoinAs(s.t, s.Cluster, "b", runner)
	NewAgent().JoinAs(s.t, s.Cluster, "c", idle)
	f.submit(s.t, s.ClientAs(owner, "uma"), "code")
	s.AwaitStatus("code", Live)
	s.Eventually("all copies", func() bool { return f.isOn(s.Members...) })
	find, download, copied := &musterv1.FindArchiveRequest{Hash: f.Hash}, &musterv1.DownloadArchiveRequest{World: "code"}, program("copy")
	f.name(copied)
	return func() {
		for _, as := range []client.Config{owner, runner} {
			stream, err := musterv1grpc.NewArchiveServiceClient(s.ConnAs(as, s.target)).DownloadArchive(Soon(s.t), download)
			require.NoError(s.t, err)
			piece, err := stream.Recv()
			require.NoError(s.t, err)
			require.Equal(s.t, f.content, piece.Data)
		}
		s.refuses(mate, notAllowed, download)
		s.refuses(s.ann, notAllowed, download) // an operator of the team
		s.refuses(other, notFound, download)
		s.refuses(idle, notFound, download)
		for _, as := range []client.Config{reader, host.Pass(0)} {
			s.refuses(as, notAllowed, find, download, &musterv1.UploadArchiveRequest{})
		}
		s.refuses(runner, notAllowed, find, &musterv1.UploadArchiveRequest{})
		for _, as := range []client.Config{mate, other} {
			require.False(s.t, f.isFound(s.t, s.ClientAs(as, "eve")))
			if len(s.Leader().Node.Disk()) == 0 { // otherwise no world is created at all
				s.refuses(as, s.byRule(notFound), copied)
			}
		}
		for _, as := range []client.Config{mate, Root} {
			s.refuses(as, notAllowed, &musterv1.HeldArchivesRequest{}, &musterv1.ReadArchiveRequest{Archive: f.Archive},
				&musterv1.CopyArchiveRequest{Archive: f.Archive}, &musterv1.CommitArchiveRequest{Archive: f.Archive, Uploader: rootCaller})
		}
	}
}
