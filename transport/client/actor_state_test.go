package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// A state comes before pending changes, once however often the member rejoins.
func TestRestateActors(t *testing.T) {
	m := &Member{}
	m.restateActors()
	require.Empty(t, m.actors.pending, "the member has never reported an actor")

	require.True(t, m.addActorChange(actorChange{actor: &musterv1.FailedActor{Actor: "first"}}))
	m.actors.acknowledge(1)
	require.True(t, m.addActorChange(actorChange{actor: &musterv1.FailedActor{Actor: "second"}}))
	m.restateActors()
	m.restateActors()
	require.Len(t, m.actors.pending, 2)
	changes, through := m.actors.next()
	_, reports := reportsOf(nil, changes)
	require.Len(t, reports, 1)
	require.True(t, reports[0].ListsAllFailed)
	require.Equal(t, "first", reports[0].FailedActors[0].Actor)

	m.actors.acknowledge(through)
	changes, through = m.actors.next()
	require.Equal(t, "second", changes[0].actor.Actor)
	require.Equal(t, m.actors.added, through)
}
