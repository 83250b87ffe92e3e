package fsm_test

import (
	"archive/zip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// writeGoldensOfVersion7 records the logs for those gates of version 7 on which no script depends.
func writeGoldensOfVersion7(t *testing.T, archive *zip.Writer) {
	writeGolden(t, archive, "history_largest_bill", summaryAbove(t, fsm.MaxPastBytes+fsm.MaxBatchBytes+fsm.MaxPastBillBytes))
	writeGolden(t, archive, "logins_rebuilt_from_6", rebuiltWithLogins(t, 6).Log)
	writeGolden(t, archive, "logins_rebuilt_from_7", rebuiltWithLogins(t, 7).Log)
	writeGolden(t, archive, "places_in_one_socket", placesInOneSocket(t))
	writeGolden(t, archive, "defaults_of_largest_job", defaultsOfLargestJob(t))
	writeGolden(t, archive, "mail_due", mailDue(t))
}

// placesInOneSocket gives both places of a world the second socket, although one would fit into the
// first.
func placesInOneSocket(t *testing.T) []fsmtest.Logged {
	s := playOnGroupedGPUs(t, "0,1,2,3,4,5,6,7", "upsert small shape=1 exec devices=1", "upsert w shape=4 per=2 exec devices=1")
	require.Contains(t, s.hosts(), "w/0-1 [4 5], w/2-3 [6 7]")
	return s.Log
}

// defaultsOfLargestJob submits the largest job that has room for the defaults of its team, and one
// that has a byte more.
func defaultsOfLargestJob(t *testing.T) []fsmtest.Logged {
	const roomOfRole = 48
	s := playLines(t, []string{"term aaaa", "invite ann user team=red lasting as=root", "team red cpus-per-gpu=8 as=root"})
	for excess, name := range []string{"largest", "too-large"} {
		size := fsm.MaxJobSpec - roomOfRole + excess
		q := s.submitJob([]string{name, "main shape=1 gpus=1 arg=" + strings.Repeat("x", size)})
		args := q.Spec.Roles[0].World.Exec.Args
		args[0] = args[0][proto.Size(q.Spec)-size:]
		require.Nil(t, s.Apply(commandOf(s.caller("ann"), q))[0].GetRefusal())
		stored := s.State.Jobs(fsm.AllRights(), &musterv1.JobsRequest{Job: name}).Jobs[0].Spec
		require.Equal(t, excess == 0, stored.Roles[0].World.Resources.GetHasDefaultCpus(), name)
	}
	return s.Log
}

// mailDue leaves a mail in the outbox of a world.
func mailDue(t *testing.T) []fsmtest.Logged {
	s := playLines(t, []string{"term", "join host:a", "upsert w shape=1 exec port=7000 mail=begin", "obey"})
	require.NotEmpty(t, s.State.Unmailed())
	return s.Log
}
