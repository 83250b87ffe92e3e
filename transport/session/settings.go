package session

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/version"
)

// A member learns MemberSettings from each welcome, and from a message whenever they change. A
// stream reads and queues them under one lock, so the last message always has the latest settings.

// clientFollowsSettings reports whether the client of a stream has declared that it knows
// MemberSettings. Any other client keeps the settings from its join.
func clientFollowsSettings(ctx context.Context) bool {
	needed, _ := version.Needed(&musterv1.Welcome{Settings: &musterv1.MemberSettings{}})
	return version.OfCaller(metadata.ValueFromIncomingContext(ctx, version.Key)) >= needed
}

// FollowsSettings reports whether a change of MemberSettings reaches a member now.
func (h *Hub) FollowsSettings(member *musterv1.ProcRef) bool {
	s := h.speaker(member)
	return s != nil && s.followsSettings
}

// SendSettings sends the present MemberSettings to each stream that has other ones. It must be
// called without the state's lock.
func (h *Hub) SendSettings() {
	h.mu.Lock()
	streams := slices.Collect(maps.Keys(h.streams))
	h.mu.Unlock()
	for _, s := range streams {
		s.sendChangedSettings()
	}
}

// sendWelcome adds the settings to a welcome, and queues it.
func (s *stream) sendWelcome(welcome *musterv1.Welcome) {
	s.settingsMu.Lock()
	defer s.settingsMu.Unlock()
	s.settings = s.presentSettings()
	welcome.Settings = s.settings
	s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Welcome{Welcome: welcome}})
}

// Quorum is what a host needs to tell an outage of the servers from its own cut.
type Quorum struct {
	// Voters has an address for each voter. It must not be changed.
	Voters []string
	// LeaderTimeout is how long a leader lasts without a majority.
	LeaderTimeout time.Duration
}

// SetQuorum stores the present quorum, and sends a change to the hosts.
func (h *Hub) SetQuorum(q Quorum) {
	before := h.quorum.Swap(&q)
	if before == nil || !slices.Equal(before.Voters, q.Voters) {
		h.SendSettings()
	}
}

// AnnounceStop sends the hosts their extensions, after System.ExtendLeases.
func (h *Hub) AnnounceStop() {
	h.isStopping.Store(true)
	h.SendSettings()
}

func (s *stream) presentSettings() *musterv1.MemberSettings {
	settings := s.session.Settings()
	if q := s.hub.quorum.Load(); q != nil && settings.ClusterId != "" {
		settings.Voters, settings.LeaderTimeoutNs = q.Voters, int64(q.LeaderTimeout)
		if settings.Extension != 0 && s.hub.isStopping.Load() {
			settings.ExtensionNs = int64(fsm.StopExtension)
		}
	}
	return settings
}

func (s *stream) sendChangedSettings() {
	s.settingsMu.Lock()
	defer s.settingsMu.Unlock()
	isWelcomed := s.settings != nil
	if !isWelcomed || !s.followsSettings { // Such a client would take the message for a heartbeat.
		return
	}
	if present := s.presentSettings(); !proto.Equal(present, s.settings) {
		s.settings = present
		s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Settings{Settings: present}})
	}
}
