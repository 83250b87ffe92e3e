package workload

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An AllocationPhase is where a job of Allocate stays for an hour.
type AllocationPhase int

const (
	queuedPhase AllocationPhase = iota
	dependentPhase
	pullingPhase
	runningPhase
)

// HasHosts reports whether a job holds room in this phase.
func (p AllocationPhase) HasHosts() bool { return p >= pullingPhase }

// AllocationPhases has all of them.
var AllocationPhases = []AllocationPhase{queuedPhase, dependentPhase, pullingPhase, runningPhase}

// Allocate submits a job that is bound to a lease. end stops what is left of it.
func Allocate(cfg *Config, owner *client.Cluster, name string, lease []byte, phase AllocationPhase) (end func()) {
	script := Script{Steps: 1, StepTime: time.Hour}
	spec := &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1, Lease: &musterv1.CallerLease{Id: lease},
		Exec: &musterv1.Exec{Program: cfg.Program[0], Args: append(slices.Clone(cfg.Program[1:]), script.String())},
	}
	first := proto.CloneOf(spec)
	switch phase {
	case queuedPhase:
		first.Needs = []string{"nothing-has-this"}
	case dependentPhase:
		first.Needs = []string{"nothing-has-this"}
		first.World, first.Lease = "before-"+name, nil
	case pullingPhase:
		first.Exec.Image = Image{Takes: time.Hour}.pinned()
	}
	insist(cfg, name, owner.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: first})
	if phase == dependentPhase {
		spec.World = ""
		insist(cfg, name, owner.SubmitJob, &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
			Job: name, After: []*musterv1.Dependency{{Name: first.World}}, Roles: []*musterv1.RoleSpec{{Name: "main", World: spec}},
		}})
	}
	return func() {
		// This also ends a dependent job. It must outwait an outage, and leftovers show a failure.
		_, _ = owner.Stop(context.Background(), &musterv1.StopRequest{Worlds: []string{first.World}})
	}
}
