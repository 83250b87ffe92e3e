package agent

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// A step of a batch job may have its own image. Its node then calls the agent for a container (see
// kind_batch_server.go). The node reads the agent's address from a file, which each new agent
// replaces.

// describeImages adds the settings for containers to a node's Config, and writes the file with the
// agent's address. It does nothing on a host that cannot run images.
func (a *Agent) describeImages(cfg *batchnode.Config, order *musterv1.SpawnOrder, progress string) error {
	exec := order.GetExec()
	if !a.servesNodes() || a.images.Lack() != nil {
		return nil
	}
	cfg.Own.RunsImages = true
	cfg.AgentFile = agentFileOf(progress)
	cfg.Image = exec.Image
	for _, v := range exec.Variables {
		cfg.Explicit = append(cfg.Explicit, v.GetKey())
	}
	for _, v := range exec.Secrets {
		cfg.Explicit = append(cfg.Explicit, v.GetName())
	}
	return a.publishAddress(progress)
}

// batchOf returns what a batch job has from its submitter, and reports whether exec is such a job.
func batchOf(exec *musterv1.Exec) (batch slurm.Batch, isBatch bool) {
	for _, v := range exec.GetVariables() {
		if v.GetKey() == slurm.BatchVariable {
			batch, _ = slurm.DecodeBatch(v.GetValue()) // the node reports the error
			return batch, true
		}
	}
	return batch, false
}

func (a *Agent) servesNodes() bool { return a.cfg.Images != nil }

func agentFileOf(progress string) string { return filepath.Join(agentsDir(progress), "agent") }

// nodeSocket returns the abstract Unix socket at which nodes call the agent. The name depends on
// the secret key and the pid, so no user can occupy it between a crash and the next agent.
func (a *Agent) nodeSocket() string {
	sum := sha256.Sum256(fmt.Append(nil, a.cfg.State.Key(), "/nodes/", os.Getpid()))
	return fmt.Sprintf("@muster-%x", sum[:12])
}

func (a *Agent) publishAddress(progress string) error {
	address := batchnode.AgentAddress{Socket: a.nodeSocket(), PID: os.Getpid(), User: uint32(os.Geteuid())}
	text, _ := json.Marshal(address) // cannot fail
	return a.machine.WritePublic(agentFileOf(progress), text)
}

// publishToAdopted gives the address of this agent to the nodes that an earlier one has started.
func (a *Agent) publishToAdopted() {
	for _, order := range a.orders {
		if !isBatchNode(order.GetSpawn()) || a.adopted[order.GetId()] == nil {
			continue
		}
		progress, err := a.cfg.State.ProgressPath(order.GetId())
		if err == nil {
			err = a.publishAddress(progress)
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) { // the run may have ended
			a.log.Warn("the steps of a batch job get no containers until the agent is reloaded", "error", err)
		}
	}
}
