package batch

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// recordedHosts are those for which the answers of Slurm 22.05 were recorded. v1 runs a job.
func recordedHosts() (hosts hostGroup) {
	for _, name := range []string{"v1", "v2", "v3", "v4"} {
		spec := &musterv1.HostSpec{Slots: 4, MilliCpus: 16000, MemoryBytes: 4000 << 20, Devices: []string{"0", "1", "2", "3"}}
		hosts = append(hosts, &musterv1.HostView{Name: name, Health: musterv1.Health_HEALTH_ALIVE, Spec: spec})
	}
	hosts[0].UsedSlots, hosts[0].UsedMilliCpus = 1, 2000
	return hosts
}

func sinfoText(t *testing.T, hosts hostGroup, words ...string) string {
	var out bytes.Buffer
	require.NoError(t, printHosts(parsedCall(t, sinfoOptions, words...), &out, hosts, "all"))
	return out.String()
}

func TestSinfo_PrintsAsSlurm(t *testing.T) {
	for words, want := range map[string]string{
		"": "PARTITION AVAIL  TIMELIMIT  NODES  STATE NODELIST\n" +
			"all*         up   infinite      1    mix v1\n" +
			"all*         up   infinite      3   idle v[2-4]\n",
		"-N -n v1":            "NODELIST   NODES PARTITION STATE \nv1             1      all* mix   \n",
		"-s":                  "PARTITION AVAIL  TIMELIMIT   NODES(A/I/O/T) NODELIST\nall*         up   infinite          1/3/0/4 v[1-4]\n",
		"-R":                  "REASON               USER      TIMESTAMP           NODELIST\n",
		"-Nlh -n v2":          "v2             1      all*        idle 16     16:1:1   4000        0      1   (null) none                \n",
		"-h -t idle -o %N":    "v[2-4]\n",
		"-o %P":               "PARTITION\nall*\n",
		"-Nho %P":             "all*\nall*\nall*\nall*\n",
		"-ho %A,%C,%G,%m":     "1/3,2/62/0/64,gpu:4,4000\n",
		"-h -p other -O cpus": "",
	} {
		assert.Equal(t, want, sinfoText(t, recordedHosts(), strings.Fields(words)...), words)
	}
}

func TestSinfo_ShowsPartitionsAndTrouble(t *testing.T) {
	hosts := recordedHosts()
	hosts[0].Scheduling = &musterv1.Scheduling{State: musterv1.Scheduling_STATE_CORDONED, Reason: "new\ndisk"}
	hosts[1].Health, hosts[1].Cause = musterv1.Health_HEALTH_EXPIRED, "silent"
	hosts[2].Labels = []*musterv1.Label{{Key: slurm.PartitionLabel, Value: "gpu"}}
	assert.Equal(t, "all* down* v2\nall* drng v1\nall* idle v4\ngpu idle v3\n", sinfoText(t, hosts, "-ho", "%P %t %N"))
	assert.Equal(t, "silent v2\nnew disk v1\n", sinfoText(t, hosts, "-Rho", "%E %N"))
	assert.Contains(t, fillRecord(nodeRecord, hostFields("all"), hosts[:1], hosts[:1].recordValues("all"), false), "   Reason=new disk\n")
	assert.Contains(t, fillRecord(partitionRecord, hostFields("all"), hosts, hosts.recordValues("all"), true), " TotalCPUs=64 TotalNodes=4 ")
}
