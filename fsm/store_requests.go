package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// requestTable remembers the answers to requests, so that a retry is not applied again.
//
// It accepts every new request, so no client can fill it and block others. It drops records that
// are older than the request window, and the oldest ones when it has too many. The state keeps the
// greatest number that it has dropped. A request that was first sent before that number and is not
// in the table may have been applied already, so it is refused as too old. If the client knows that
// it was not applied, it can send it again with the number in the refusal.
//
// A request without a number counts as first sent when it first arrives. Its retries are recognised
// only while its record is in the table. Joins are identified by their nonces and need no record,
// unless they have no number.
type requestTable struct {
	byID   map[string]*musterv1.RequestRecord
	oldest []*musterv1.RequestRecord // in order of their numbers
	bytes  int                       // total size of the outcomes

	held, heldBytes map[string]int // records and bytes by team
}

// maxRequestBytes limits the total size of the outcomes, each of which can be as large as a record.
const maxRequestBytes = 64 << 20

func newRequestTable() requestTable {
	return requestTable{byID: map[string]*musterv1.RequestRecord{}, held: map[string]int{}, heldBytes: map[string]int{}}
}

func (t *requestTable) add(r *musterv1.RequestRecord) {
	t.byID[string(r.Id)] = r
	t.oldest = append(t.oldest, r)
	t.count(r, +1)
}

func (t *requestTable) count(r *musterv1.RequestRecord, by int) {
	t.bytes += by * len(r.Outcome)
	addCount(t.held, r.Team, by)
	addCount(t.heldBytes, r.Team, by*len(r.Outcome))
}

// dropOldRequests drops records that are too old or too many. It runs before the commands of an
// entry, so the requests of that entry can exceed the limits until the next one.
func (s *State) dropOldRequests() {
	t, settings := &s.requests, s.core.Settings
	n := 0
	for n < len(t.oldest) && (t.oldest[n].ClockNs+settings.GetRequestWindowNs() < s.core.ClockNs ||
		len(t.oldest)-n > int(settings.GetRequestTableSize()) || t.bytes > maxRequestBytes) {
		delete(t.byID, string(t.oldest[n].Id))
		t.count(t.oldest[n], -1)
		s.entry.digest.dropped("request", t.oldest[n])
		s.core.LastRequestDropped = max(s.core.LastRequestDropped, t.oldest[n].Number)
		n++
	}
	clear(t.oldest[:n])
	t.oldest = t.oldest[n:] // the next reallocation frees the memory
}

func (s *State) remember(id, sum []byte, outcome *musterv1.Outcome, number uint64) {
	r := &musterv1.RequestRecord{Id: id, Body: sum, Outcome: encoded(outcome), Number: number, ClockNs: s.core.ClockNs, Team: s.entry.rights.account()}
	s.requests.add(r)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Request{Request: r}})
}
