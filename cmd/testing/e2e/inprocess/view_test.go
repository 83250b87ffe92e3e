package inprocess

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"muster/cmd/testing/bulk"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

// TestView_OneNumber: all worlds on a page are as of one number: none is shown without a world that
// was created before it.
func TestView_OneNumber(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		const between, writers, pairs = 500, 8, 30
		ctx := Soon(t)
		system := musterv1grpc.NewSystemServiceClient(c.Conn(c.Leader()))
		create := func(name string) error {
			_, err := system.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
				Meta: &musterv1.RequestMeta{Id: Sixteen(name)},
				Spec: &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1},
			})
			return err
		}
		var g errgroup.Group
		for i := range between {
			g.Go(func() error { return create(fmt.Sprint("m", i)) })
		}
		require.NoError(t, g.Wait())

		for w := range writers {
			g.Go(func() error {
				for i := range pairs {
					pair := fmt.Sprintf("%d-%d", w, i)
					if err := errors.Join(create("a"+pair), create("z"+pair)); err != nil {
						return err
					}
				}
				return nil
			})
		}
		done := make(chan error, 1)
		go func() { done <- g.Wait() }()
		for {
			view, err := system.View(ctx, &musterv1.ViewRequest{OmitProcs: true})
			require.NoError(t, err)
			require.Empty(t, view.NextPageToken)
			names := map[string]bool{}
			for _, w := range view.Worlds {
				names[w.World] = true
			}
			for name := range names {
				require.True(t, name[0] != 'z' || names["a"+name[1:]], "%s is shown without what was created before it", name)
			}
			select {
			case err := <-done:
				require.NoError(t, err)
				return
			default:
			}
		}
	})
}

// TestView_LargePage: pages hold each member once and in order, and each world once.
func TestView_LargePage(t *testing.T) {
	bulk.SkipIfRaced(t)
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		const inA, inB = 1500, 700
		joinRanks(t, c, "a", inA, nobody)
		joinRanks(t, c, "b", inB, nobody)

		view := func(token string) *musterv1.ViewResponse {
			v, err := musterv1grpc.NewSystemServiceClient(c.Conn(leader)).View(Soon(t), &musterv1.ViewRequest{PageSize: 2100, PageToken: token})
			require.NoError(t, err)
			return v
		}
		ranks := func(w *musterv1.WorldView, from, to uint32) {
			t.Helper()
			require.Len(t, w.Procs, int(to-from))
			for i, p := range w.Procs {
				require.Equal(t, from+uint32(i), p.Proc.Rank)
			}
		}
		page := view("")
		require.Len(t, page.Worlds, 2)
		require.Equal(t, "a", page.Worlds[0].World)
		ranks(page.Worlds[0], 0, inA)
		ranks(page.Worlds[1], 0, 2100-inA)
		require.Nil(t, page.Staleness)
		rest := view(page.NextPageToken)
		require.Len(t, rest.Worlds, 1)
		ranks(rest.Worlds[0], 2100-inA, inB)
		require.Empty(t, rest.NextPageToken)
	})
}

// TestExplain_LargeWorld: explain finds the missing rank of a world that it reads in several parts.
// Supervision agrees with the status.
func TestExplain_LargeWorld(t *testing.T) {
	bulk.SkipIfRaced(t)
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		const ranks, missing = 4200, 4150
		cl := c.Client()
		CreateWorld(t, cl, "w", ranks)
		joinRanks(t, c, "w", ranks, missing)

		e, err := cl.Cluster().Explain(Soon(t), &musterv1.ExplainRequest{World: "w"})
		require.NoError(t, err)
		require.EqualValues(t, 1, e.MissingCount)
		require.Equal(t, []uint32{missing}, slices.Collect(id.Ranks(e.Missing)))

		s, err := cl.Cluster().WorldSupervision(Soon(t), &musterv1.WorldSupervisionRequest{World: "w", All: true})
		require.NoError(t, err)
		require.Len(t, s.Procs, ranks-1)
		require.Equal(t, Starting, s.Condition.Status)
		s, err = cl.Cluster().WorldSupervision(Soon(t), &musterv1.WorldSupervisionRequest{World: "w"})
		require.NoError(t, err)
		require.Empty(t, s.Procs, "all who are there are well")
	})
}

const nobody = -1

// joinRanks joins all ranks below n but one. They never report.
func joinRanks(t *testing.T, c *Cluster, world string, n, save int, labels ...*musterv1.Label) {
	t.Helper()
	members := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader()))
	number := c.View().Number
	g, ctx := errgroup.WithContext(Soon(t))
	g.SetLimit(128)
	for rank := range n {
		if rank == save {
			continue
		}
		g.Go(func() error {
			_, err := members.Join(ctx, &musterv1.JoinRequest{
				World: world, Rank: uint32(rank), Key: "k", Machine: "m", Issued: number,
				Nonce: Sixteen(fmt.Sprintf("%s-%d", world, rank)), Labels: labels,
			})
			return err
		})
	}
	require.NoError(t, g.Wait())
}
