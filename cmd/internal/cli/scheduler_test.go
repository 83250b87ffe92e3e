package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	musterv1 "muster/proto/muster/v1"
)

func (*fake) Queue(context.Context, *musterv1.QueueRequest) (*musterv1.QueueResponse, error) {
	return &musterv1.QueueResponse{}, nil
}

func (*fake) Usage(context.Context, *musterv1.UsageRequest) (*musterv1.UsageResponse, error) {
	return &musterv1.UsageResponse{}, nil
}

func (*fake) Teams(context.Context, *musterv1.TeamsRequest) (*musterv1.TeamsResponse, error) {
	return &musterv1.TeamsResponse{}, nil
}

func (*fake) SetTeam(context.Context, *musterv1.SetTeamRequest) (*musterv1.SetTeamResponse, error) {
	return &musterv1.SetTeamResponse{}, nil
}

func (*fake) SetTimeLimit(context.Context, *musterv1.SetTimeLimitRequest) (*musterv1.SetTimeLimitResponse, error) {
	return &musterv1.SetTimeLimitResponse{}, nil
}

func TestScheduler_UsageErrors(t *testing.T) {
	t.Parallel()
	const create = "world create a --procs 2 "
	for line, told := range map[string]string{
		create + "--gpus 1 --devices 1 -- p":     "--gpus and --devices exclude each other",
		create + "--gpus 1025 -- p":              "at most 1024",
		create + "--gpus 0":                      "--gpus needs a program",
		create + "--preemptible":                 "--preemptible needs a program",
		create + "--time 0 -- p":                 "from 1s to 365d",
		create + "--time 100y -- p":              "from 1s to 365d",
		create + "--warn USR1 -- p":              "such as USR1@5m",
		create + "--warn KILL@5m -- p":           "a signal that a program can handle",
		create + "--warn USR1@300 -- p":          "write 300s for seconds",
		create + "--warn USR1@0s -- p":           "a duration above 0",
		create + "--time 5m --warn USR1@5m -- p": "less than the time limit of 5m",
		"run --gpus 0 --devices 1 -- p":          "--gpus and --devices exclude each other",
		"run --warn USR1@5m -- p":                "--warn needs --time",
		"world update a --time 0":                "from 1s to 365d",
		"world update a b --time 1h":             "give one world",
		"world update a --time 1h --ready soon":  "give start or join",
		"team set vision":                        "give a limit to change",
		"team set --gpus 1":                      "give one team",
		"team set vision --weight 0":             "from 1 to 1000000",
		"usage --since 30":                       "has no unit",
		"usage -o xml":                           "give table, json or csv",
		"queue -o csv":                           "give table or json",
		"cluster set unrequested-devices=":       "give slot or all",
	} {
		code, _, errs := muster(t, strings.Fields(line)...)
		require.Equal(t, base.ExitUsage, code, "%s: %s", line, errs)
		require.Contains(t, errs, told, line)
	}
}
