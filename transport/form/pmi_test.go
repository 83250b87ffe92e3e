package form

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestCheck_PMIReport(t *testing.T) {
	host := &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST, Incarnation: 7}
	check := func(by *musterv1.ProcRef, ranks int, key, value string) error {
		rank := &musterv1.PMIRank{Keys: []*musterv1.PMIKey{{Key: []byte(key), Value: []byte(value)}}}
		report := &musterv1.PMIReport{Host: by, Ranks: slices.Repeat([]*musterv1.PMIRank{rank}, ranks)}
		return Check(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Pmi{Pmi: report}})
	}
	long := strings.Repeat("v", 1024)
	require.NoError(t, check(host, 1, long[:64], long))
	require.ErrorContains(t, check(&musterv1.ProcRef{World: "w", Incarnation: 8}, 1, "k", ""), "is a worker")
	require.ErrorContains(t, check(host, 0, "k", ""), "is empty")
	require.ErrorContains(t, check(host, 1, long[:65], ""), "at most 64 and 1024")
	require.ErrorContains(t, check(host, 1, "k", long+"v"), "at most 64 and 1024")
	require.ErrorContains(t, check(host, 1, "k", "v\ncmd=barrier_out"), "line feed")
	require.ErrorContains(t, check(host, 64, "k", long), "at most 65536")
}
