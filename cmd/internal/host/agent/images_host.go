package agent

import (
	"context"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/images"
	"muster/cmd/internal/sys/cgroup"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file has what a host does for images apart from any run: it offers the feature, confines the
// holders of containers, and ends the containers that no world needs. A holder is the process that
// keeps a container alive.

const (
	featureImage = "image"
	// idleCheckInterval is how often the agent asks whether a world without a run still has a place.
	idleCheckInterval = 3 * time.Second
	// A host that cannot run images checks that again after firstLackCheck, and then ever less often.
	firstLackCheck, lastLackCheck = 2 * time.Second, time.Minute
	// maxLackBytes is the leader's limit on the text that explains why a host runs no images.
	maxLackBytes = 1 << 10
)

// holderLimits confine a holder. They leave room for the setup hooks of a GPU driver.
var holderLimits = cgroup.Limits{MemoryBytes: 256 << 20, Processes: 256}

// openImages opens the store of images. It must follow openFence, since holders get a fence.
func (a *Agent) openImages() {
	host := images.Host{
		Keep:        a.cfg.Keep,
		NewGroup:    a.newHolderGroup,
		ResumeGroup: a.resumeHolderGroup,
		AwaitRuns:   a.awaitRuns,
		Runs:        a.runsWorld,
	}
	if a.cfg.User != nil {
		host.User = &a.cfg.User.Credential
	}
	a.images = images.Open(a.cfg.Images, host, a.log)
	if a.cfg.Images == nil {
		return
	}
	if err := a.images.Lack(); err != nil {
		a.log.Info("this host gets no jobs with --image", "reason", err)
	}
	a.storeUsage(nil) // the usage carries the result of noImages to the leader
}

// noImages returns why this host cannot run images; empty if it can, or if images are turned off.
func (a *Agent) noImages() string {
	if a.cfg.Images == nil {
		return ""
	}
	lack := a.images.Lack()
	if lack == nil {
		return ""
	}
	text := lack.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxLackBytes)], "")
}

// followImages offers featureImage as soon as the host can run images: after a boot, the CDI file
// for the GPUs may appear late. From then on it ends idle containers until ctx ends.
func (a *Agent) followImages(ctx context.Context, m *client.Member) {
	if a.cfg.Images == nil {
		return
	}
	for pause := firstLackCheck; a.images.Lack() != nil; pause = min(2*pause, lastLackCheck) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		a.images.Reopen()
		a.storeUsage(a.usage.Load().GetWorlds()) // publishes the new result of noImages
		if a.images.Lack() == nil {
			a.log.Info("this host now gets jobs with --image")
			m.AddHostFeature(featureImage)
		}
	}
	if a.cfg.isInPool() { // a reserved host learns of each end, and keeps its places
		a.endIdleContainers(ctx)
	}
}

// Pulls returns the progress of the images that worlds wait for.
func (a *Agent) Pulls() []*musterv1.HostUsage_Pull { return a.images.Pulls() }

// newHolderGroup creates a holder's control group, so that a user cannot escape the limits and the
// GPU fence through the holder.
func (a *Agent) newHolderGroup(name string) (*keeper.Group, error) {
	if a.groups == nil {
		return nil, nil
	}
	group, err := a.groups.CreateStandby("image-"+name, holderLimits) // a named group, which needs no order
	if err == nil {
		err = a.fence.enclose(group, 0, nil) // without an order, it gets no GPU
	}
	if err != nil {
		group.Remove()
		return nil, err
	}
	return group, nil
}

func (a *Agent) resumeHolderGroup(group *keeper.Group) {
	if a.groups == nil {
		return
	}
	if err := a.groups.ResumeStandby(group, holderLimits); err != nil {
		a.log.Warn("the holder of a container may have lost its limits", "error", err)
	}
}

// endIdleContainers ends the containers of worlds that have left this host, until ctx ends. A host
// gets no message when it loses a place.
func (a *Agent) endIdleContainers(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(idleCheckInterval):
		}
		checkBegan := time.Now()
		a.endUsedPrefetches()
		isInUse := func(r images.Record) bool { return a.runsWorld(r.World.Number) || a.isPrefetching(r.World) }
		idle := slices.DeleteFunc(a.images.Records(), isInUse)
		if len(idle) == 0 {
			continue
		}
		places, err := a.places(ctx)
		for _, record := range idle {
			w := record.World
			isPlaced := slices.ContainsFunc(places, func(p *musterv1.HostedPlace) bool { return p.GetWorld() == w.World })
			isOfSuccessor := func(one *run) bool { return one.of.World == w.World && one.of.Number > w.Number }
			hasSuccessor := slices.ContainsFunc(a.all(), isOfSuccessor)
			hasLeft := err == nil && !isPlaced
			if hasLeft || hasSuccessor {
				a.images.EndUnasked(w, checkBegan) // spares containers that were requested during this check
			}
		}
	}
}

// places queries the places that this host has.
func (a *Agent) places(ctx context.Context) (places []*musterv1.HostedPlace, _ error) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	answer, err := a.cfg.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{a.cfg.Name}})
	for _, h := range answer.GetHosts() {
		places = append(places, h.GetPlaces()...)
	}
	return places, err
}
