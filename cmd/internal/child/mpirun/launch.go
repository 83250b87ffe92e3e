package mpirun

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// startTimeout bounds one attempt to reach the leader.
	startTimeout = 10 * time.Second
	// The pause between attempts doubles from firstPause to maxPause.
	firstPause, maxPause = 20 * time.Millisecond, time.Second
	// quietTime is how long a launch may wait before it reports why.
	quietTime = 10 * time.Second
	// maxFailures bounds the attempts in which Deliver itself fails.
	maxFailures = 3
)

// finalReasons are the refusals after which no further attempt helps.
var finalReasons = []musterv1.Reason{
	musterv1.Reason_REASON_INVALID, musterv1.Reason_REASON_NOT_ALLOWED, musterv1.Reason_REASON_NOT_FOUND,
	musterv1.Reason_REASON_WORLD_ENDED, musterv1.Reason_REASON_UNSUPPORTED,
}

var errDeliver = errors.New("its host cannot reach the rank")

// attemptOfRank returns the prefix of all launch ids in this attempt of the job. Hold checks it,
// since in a cluster without authentication nothing else keeps out an earlier attempt's mpirun.
func attemptOfRank() string {
	return os.Getenv("MUSTER_GENERATION") + "." + os.Getenv("MUSTER_ATTEMPT") + "."
}

// Launch runs a line of the shell in a host of HostFile, as ssh would, and returns its exit code.
// It waits for a rank that has not started, and for a leader. The line runs at most once.
func Launch(ctx context.Context, cluster *client.Cluster, host, line string, log io.Writer) (code int, err error) {
	rank, err := rankOf(host)
	if err != nil {
		return 0, err
	}
	warnOfDirectory(log, rank)
	machine, _ := os.Hostname()
	start := &musterv1.ExecStart{
		World: os.Getenv("MUSTER_WORLD"), Rank: rank, Command: [][]byte{[]byte("/bin/sh"), []byte("-c"), []byte(line)},
		// Hold recognizes a retry by this id, and compares the host name with its own.
		Launch: attemptOfRank() + rand.Text() + "@" + strings.ToValidUTF8(machine, "?"),
	}
	began := time.Now()
	reported := false
	failures := 0
	for pause := firstPause; ; pause = min(2*pause, maxPause) {
		code, err = launchOnce(ctx, cluster, start)
		if err == nil {
			return code, nil
		}
		if errors.Is(err, errDeliver) {
			failures++
		}
		refusal := client.RefusalOf(err)
		isFinal := refusal.GetFinal() || slices.Contains(finalReasons, refusal.GetReason())
		if isFinal || failures == maxFailures {
			return 0, fmt.Errorf("cannot start a daemon of mpirun in rank %d: %w", rank, err)
		}
		if !reported && time.Since(began) > quietTime {
			reported = true
			fmt.Fprintf(log, "muster: mpirun waits for rank %d: %v\n", rank, err)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// launchOnce sends one exec, and returns the exit code of the daemon. The deliver process prints
// that code, so that its own failure cannot be mistaken for the daemon's.
func launchOnce(ctx context.Context, cluster *client.Cluster, start *musterv1.ExecStart) (int, error) {
	startCtx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	running, err := cluster.Exec(startCtx, start)
	if err != nil {
		return 0, err
	}
	defer running.Close()
	var stdout, stderr []byte
	for {
		_, frame, err := running.Next(ctx)
		switch exit := frame.GetExit(); {
		case err != nil:
			return 0, err
		case exit.GetAborted():
			return 0, errors.New(exit.GetFailure())
		case exit != nil:
			if code, err := strconv.Atoi(strings.TrimSpace(string(stdout))); err == nil {
				return code, nil
			}
			return 0, fmt.Errorf("%w: %s", errDeliver, strings.TrimSpace(string(stderr)+" "+exit.GetFailure()))
		case len(stdout)+len(stderr) < maxRequest:
			stdout = append(stdout, frame.GetStdout()...)
			stderr = append(stderr, frame.GetStderr()...)
		}
	}
}
