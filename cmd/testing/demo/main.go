package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/rig"
)

const limit = 3 * time.Minute

// demo is what the steps share.
type demo struct {
	*cluster.Cluster
	start time.Time
	// The binaries of the programs.
	wordcount, member, train string

	a, b    *local.Process // agents of the two hosts
	members []*local.Process
}

func main() {
	rig.Main("demo", func(ctx context.Context) error {
		return cluster.Run(ctx, "muster", limit, func(ctx context.Context, c *cluster.Cluster) error {
			wordcount, err1 := filepath.Abs(".build/wordcount")
			member, err2 := filepath.Abs(".build/member")
			train, err3 := filepath.Abs(".build/train")
			if err := errors.Join(err1, err2, err3); err != nil {
				return fmt.Errorf("find the programs of the demo: %w", err)
			}
			d := &demo{Cluster: c, start: time.Now(), wordcount: wordcount, member: member, train: train}
			for i, step := range []struct {
				title string
				run   func(context.Context) error
			}{
				{"Three servers form a cluster, and three programs join it", d.join},
				{"Every change is an entry of the Raft log, and gives all servers the same state", d.showLog},
				{"A job counts words on two machines. The leader dies before it starts", d.countWords},
				{"A rank of another job fails", d.failRank},
				{"A rank of a training is killed, and the job heals itself", d.heal},
				{"A host agent dies, and its programs go on. Then its machine is drained", d.killAgent},
				{"A program that joined by itself dies", d.killMember},
				{"A server's log is damaged, and the server repairs itself", d.damage},
				{"All servers lose their disks. The saved state goes to a new cluster", d.restore},
			} {
				fmt.Printf("\n%d. %s.\n", i+1, step.title)
				if err := step.run(ctx); err != nil {
					return fmt.Errorf("%s: %w", strings.ToLower(step.title), err)
				}
			}
			fmt.Println("\nEverything was as expected. All processes have ended.")
			return nil
		})
	})
}
