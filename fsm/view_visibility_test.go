package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	musterv1 "muster/proto/muster/v1"
)

// A text is the only kind of field that can have a user's words, so each visible one is named here.
func TestVisibleFields_HaveOnlyTheseTexts(t *testing.T) {
	var texts []string
	for message, names := range visibleFields {
		found, err := protoregistry.GlobalTypes.FindMessageByName(message)
		require.NoError(t, err)
		for _, name := range names {
			f := found.Descriptor().Fields().ByName(name)
			require.NotNil(t, f, "%s has no field %s", message, name)
			switch f.Kind() {
			case protoreflect.StringKind, protoreflect.BytesKind:
				texts = append(texts, string(message.Name())+"."+string(name))
			case protoreflect.MessageKind:
				require.Contains(t, visibleFields, f.Message().FullName())
			}
		}
	}
	require.ElementsMatch(t, []string{
		"JobSummary.owner", "JobSummary.submitter", "JobSummary.team", "JobSummary.hosts", "JobSummary.possible_partitions",
		"BatchRecord.partition", "LatestRun.hosts", "QueuedWorld.owner", "QueuedWorld.team",
		"HostedPlace.owner", "HostedPlace.devices", "TimelineBar.owner",
	}, texts)
}

func TestRedact_KeepsOnlyTheStateOfFailuresAndTrouble(t *testing.T) {
	for failure, want := range map[musterv1.Failure]musterv1.Failure{
		musterv1.Failure_FAILURE_TIME_LIMIT: musterv1.Failure_FAILURE_TIME_LIMIT,
		musterv1.Failure_FAILURE_SIGNAL:     musterv1.Failure_FAILURE_EXIT,
	} {
		require.Equal(t, want, Redact(&musterv1.JobSummary{Failure: failure}).Failure)
	}
	hung := &musterv1.Trouble{Kind: musterv1.Trouble_KIND_HUNG}
	require.Nil(t, Redact(&musterv1.JobSummary{Trouble: hung}).Trouble)
}
