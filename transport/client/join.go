package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// MemberConfig describes a member. World and Rank are enough for most programs. If World is empty,
// a program that a host has started takes its world, generation, rank and pass from MUSTER_WORLD,
// MUSTER_GENERATION, MUSTER_RANK or else RANK, and MUSTER_TOKEN.
type MemberConfig struct {
	// World is the id of the world. A host has none.
	World string
	// Generation is the generation of the world to join. Joining fails with REASON_NOT_FOUND or
	// REASON_WORLD_ENDED if it is gone. The default is the present generation.
	Generation uint64
	// Rank is the wanted rank.
	Rank uint32
	// Key identifies the holder of the rank. While its lease runs, only a member with the same key
	// can join. The default is the name of the machine. A host needs a secret that it keeps over
	// restarts: with it the host keeps its ranks.
	Key string
	// Machine is the name of the machine in views and events. The default is its host name. No two
	// hosts have the same.
	Machine string
	// Address is where other members reach this one, "scheme:rest". It may be empty.
	Address string
	// Labels are at most 64 labels of at most 4 KiB each.
	Labels map[string]string
	// Mode is MODE_MANAGED_BY_SYSTEM by default. The death of a member with MODE_MANAGING_SYSTEM
	// stops the whole system. A member with MODE_DETACHED belongs to no world: it only has an
	// address, and posts.
	Mode musterv1.Mode
	// TakeOver takes the rank, or the name of a host, from a holder whose lease still runs. It
	// applies only to the first join, not to later ones of the same member.
	TakeOver bool
	// Rename lets a host with Resumed keep its ranks if the cluster knows its Key under another
	// Machine. Set it only if the key cannot be a copy from another machine.
	Rename bool
	// Handler stops the program when the cluster orders it. By default a stop order ends the member
	// with a *Stopped error.
	Handler Handler
	// Host runs the ranks that a host is given. It makes the member a host of the pool.
	Host HostHandler
	// Offer is what a host offers. Its slots are required. A host gets ranks of a world without a
	// program only if Offer.Worlds names that world.
	Offer *musterv1.HostSpec
	// FormerGPUs is the number of devices that the previous agent of this machine offered. If Offer
	// has fewer, the cluster raises an alarm. It applies only to the first join.
	FormerGPUs int
	// Check checks a host after HostHandler.Accept and before the rank is started; nil = none. It is
	// called on a goroutine of its own, so it holds up no other order. Its error counts as one of
	// Accept. ctx ends with the member.
	Check func(ctx context.Context, rank *Rank) error
	// NeedsCheck selects the ranks for Check; nil = all. It must not block.
	NeedsCheck func(*musterv1.SpawnOrder) bool
	// Fetch provides the SpawnOrder.Upload and the Exec.Image of a rank, after Check and in the same
	// way; nil = none. It is called only for orders that have either. ctx also ends when the rank is
	// stopped. A rank with an image is spawned only when all hosts of its world have fetched that.
	Fetch func(ctx context.Context, rank *Rank) error
	// Keepers returns the number of a host's keepers, for metrics. It must not block, and may be nil.
	Keepers func() int
	// Usage returns what the programs of a host use. A new result is sent with the next report, and
	// must not change afterwards. Usage must not block, and may be nil.
	Usage func() *musterv1.HostUsage
	// Resumed are the orders that HostHandler.Accept was called with and Forget was not, in earlier
	// processes of this host. nil: the host keeps none, so its ranks have ended with it.
	Resumed []*musterv1.Order
	// Commands is the result of Member.FreezeCommands in the process before this one; nil = none.
	Commands []byte
	// Pass with which a program that a host has started claims its rank; MUSTER_TOKEN has it.
	Pass string
	// OnRejoin is called after the member has joined again as a new incarnation. It must return soon
	// and must not call Leave or Close.
	OnRejoin func(proc *musterv1.ProcRef)
	// Actors handle the messages to this member. The keys are names as in Member.Handle. Unlike
	// handlers that are added later, they miss no message.
	Actors map[string]MessageHandler
	// OnAddress is called with the address of each member that this one has posted to or resolved,
	// and again when the address changes. It must return soon and must not call Leave or Close.
	OnAddress func(at Location)
}

// handlers returns Actors by their parsed names.
func (cfg MemberConfig) handlers() (map[listening]MessageHandler, error) {
	out := map[listening]MessageHandler{}
	for name, handler := range cfg.Actors {
		ref, err := id.ParsePartOf(id.ProcID{World: id.WorldID(cfg.World), Rank: cfg.Rank}, name)
		if err != nil {
			return nil, fmt.Errorf("client: join: Actors: %w", err)
		}
		at := listeningAt(endpointOf(ref))
		if out[at] != nil {
			return nil, fmt.Errorf("client: join: Actors: %s has two handlers", name)
		}
		out[at] = handler
	}
	return out, nil
}

// Handler stops what a member runs.
type Handler interface {
	// Stop is called at most once, on a goroutine of its own. ctx ends after the time that the order
	// allows, or with the member. The member keeps reporting until its world has ended. A detached
	// member ends with a *Stopped error after Stop has returned.
	Stop(ctx context.Context, order *musterv1.StopOrder) StopOutcome
}

// StopOutcome counts the actors that a stop has ended.
type StopOutcome struct {
	// ActorsStopped ended in time.
	ActorsStopped uint32
	// ActorsAborted had to be killed.
	ActorsAborted uint32
}

// StopFunc is a function that is a Handler.
type StopFunc func(ctx context.Context, order *musterv1.StopOrder) StopOutcome

// Stop calls f.
func (f StopFunc) Stop(ctx context.Context, order *musterv1.StopOrder) StopOutcome {
	return f(ctx, order)
}

func (cfg MemberConfig) withDefaults() (MemberConfig, error) {
	if cfg.World == "" && cfg.Host == nil {
		var err error
		if cfg, err = cfg.fromEnvironment(); err != nil {
			return cfg, err
		}
	}
	if cfg.Host != nil && cfg.Key == "" {
		return cfg, errors.New("client: join: Key is empty; a host needs a secret that it keeps over restarts")
	}
	cfg.Mode = cmp.Or(cfg.Mode, musterv1.Mode_MODE_MANAGED_BY_SYSTEM)
	if cfg.Key == "" || cfg.Machine == "" {
		machine, err := os.Hostname()
		if err != nil {
			return cfg, fmt.Errorf("client: join: no host name; set Key and Machine: %w", err)
		}
		cfg.Key, cfg.Machine = cmp.Or(cfg.Key, machine), cmp.Or(cfg.Machine, machine)
	}
	return cfg, nil
}

// fromEnvironment fills in the variables that a host sets for its programs.
func (cfg MemberConfig) fromEnvironment() (MemberConfig, error) {
	cfg.World = os.Getenv("MUSTER_WORLD")
	if cfg.World == "" {
		return cfg, errors.New("client: join: World is empty; give the id of the world to join")
	}
	// With --no-torchrun, RANK is unset, or numbers a worker that the program has started.
	rank, err := strconv.ParseUint(cmp.Or(os.Getenv("MUSTER_RANK"), os.Getenv("RANK")), 10, 32)
	if err != nil {
		return cfg, fmt.Errorf("client: join: MUSTER_WORLD is set, but RANK is not a number: %w", err)
	}
	cfg.Rank, cfg.Pass = uint32(rank), os.Getenv("MUSTER_TOKEN")
	if text := os.Getenv("MUSTER_GENERATION"); text != "" {
		if cfg.Generation, err = strconv.ParseUint(text, 10, 64); err != nil {
			return cfg, fmt.Errorf("client: join: MUSTER_GENERATION is not a number: %w", err)
		}
	}
	return cfg, nil
}

func (cfg MemberConfig) request() *musterv1.JoinRequest {
	req := &musterv1.JoinRequest{
		World: cfg.World, Generation: cfg.Generation, Role: musterv1.Role_ROLE_WORKER, Rank: cfg.Rank,
		Key: cfg.Key, Machine: cfg.Machine, Address: cfg.Address, Mode: cfg.Mode, TakeOver: cfg.TakeOver, Pass: cfg.Pass,
	}
	if cfg.Host != nil {
		req.Role, req.Host, req.Rename = musterv1.Role_ROLE_HOST, cfg.Offer, cfg.Rename
	}
	for _, key := range slices.Sorted(maps.Keys(cfg.Labels)) {
		req.Labels = append(req.Labels, &musterv1.Label{Key: key, Value: cfg.Labels[key]})
	}
	return req
}

// Join makes the calling program a member of a world. The member reports until it leaves, completes
// or fails, until the client is closed, or until the cluster ends it. ctx limits only the join. The
// error is an *Error, or describes a mistake in cfg. If its outcome is unknown, the cluster may
// hold the rank until the lease ends.
func (c *Client) Join(ctx context.Context, cfg MemberConfig) (*Member, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	handlers, err := cfg.handlers()
	if err != nil {
		return nil, err
	}
	if !c.addMember() {
		return nil, fmt.Errorf("join: %w", ErrClosed)
	}
	req := cfg.request()
	req.Resumes = cfg.Resumed != nil
	if len(cfg.Resumed) > 0 {
		req.Epoch = cfg.Resumed[0].GetId()
	}
	if cfg.FormerGPUs > len(cfg.Offer.GetDevices()) {
		req.FormerGpus = uint32(cfg.FormerGPUs)
	}
	first, err := c.join(ctx, call{op: "join"}, req)
	if err != nil {
		c.members.Done()
		return nil, err
	}
	cfg.TakeOver = false
	m := newMember(c, cfg, handlers, first)
	go m.run()
	return m, nil
}

// membership is the answer to a join.
type membership struct {
	*musterv1.JoinResponse
	nonce []byte // proves to the cluster that this process is the member
	// sent is when the request was first sent, by Client.now. The cluster starts the lease later.
	sent time.Time
}

// join sends one join request, with a new nonce.
func (c *Client) join(ctx context.Context, call call, req *musterv1.JoinRequest) (membership, error) {
	req.Nonce, req.Issued, call.issued = newID(), c.issueNumber(), &req.Issued
	sent := c.now()
	answer, err := do(ctx, c, call, rpc(newMembers, memberService.Join, req))
	return membership{answer, req.Nonce, sent}, err
}

// leave ends a membership.
func (c *Client) leave(ctx context.Context, now membership) error {
	req := &musterv1.LeaveRequest{Proc: now.GetProc(), Issued: c.issueNumber(), Nonce: now.nonce}
	_, err := do(ctx, c, call{op: "leave", issued: &req.Issued}, rpc(newMembers, memberService.Leave, req))
	if RefusalOf(err).GetFinal() {
		return nil // the membership has ended with the credential
	}
	return err
}
