// Package session serves the streams that members keep open to the leader.
//
// A Hub knows which stream speaks for which member, and implements system.Sessions. Three
// goroutines serve each stream. The reader passes messages to the leader's term without waiting
// for their commit; only a hello must be applied before the next message. The answerer applies
// answers to orders in sequence, in batches. The writer sends everything, and at least one
// message per connection every 250 ms, so that clients notice when the leader is gone. In a large
// fleet that time is longer: see rpcstatus.FrameInterval.
//
// Posts between members go from one stream's reader to the other's writer. They have a bounded
// queue of their own and never delay other messages. A stream ends with the leadership term in
// which it was opened.
package session
