package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// The table of requests: the answers that the state remembers, so that a retry is not applied
// again. rules_log_requests.go decides which requests get a record.
//
// The table is never full, so no client can fill it and block others. Instead it drops its oldest
// records, while one of these holds:
//
//   - The oldest record is older than the setting request-window.
//   - There are more records than the setting request-table allows.
//   - The answers have more than maxRequestBytes.
//
// CoreRecord.LastRequestDropped is the greatest number of a dropped record. A request that was
// first sent before that number, and is not in the table, may have been applied already.
//
// The table counts the records of each account (Rights.requestAccount), so that checkRequestShare
// can keep one team from displacing the records of others.
//
// The script requests.txt and TestRequests_TableOverflows show the table at work.

// requestTable has the records of answered requests.
type requestTable struct {
	byID  map[string]*musterv1.RequestRecord
	byAge []*musterv1.RequestRecord // in the order of their numbers, oldest first
	bytes int                       // the total size of the answers

	recordsByAccount map[string]int // the number of records of each account
	bytesByAccount   map[string]int // the size of the answers of each account
}

func newRequestTable() requestTable {
	return requestTable{
		byID:             map[string]*musterv1.RequestRecord{},
		recordsByAccount: map[string]int{},
		bytesByAccount:   map[string]int{},
	}
}

// rememberRequest stores the answer to a request of the present caller. sum is the checksum of the
// request, and number is the number that its command has drawn.
func (s *State) rememberRequest(id, sum []byte, outcome *musterv1.Outcome, number uint64) {
	r := &musterv1.RequestRecord{
		Id: id, Body: sum, Outcome: encoded(outcome),
		Number: number, ClockNs: s.core.ClockNs, Team: s.entry.rights.requestAccount(),
	}
	s.requests.add(r)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Request{Request: r}})
}

// add appends a record, which must be the newest one.
func (t *requestTable) add(r *musterv1.RequestRecord) {
	t.byID[string(r.Id)] = r
	t.byAge = append(t.byAge, r)
	t.count(r, +1)
}

// count adds a record to the totals, or subtracts it. by is +1 or -1.
func (t *requestTable) count(r *musterv1.RequestRecord, by int) {
	t.bytes += by * len(r.Outcome)
	addCount(t.recordsByAccount, r.Team, by)
	addCount(t.bytesByAccount, r.Team, by*len(r.Outcome))
}

// maxRequestBytes limits the total size of the answers, each of which can be as large as a record.
const maxRequestBytes = 64 << 20

// dropOldRequests drops records that are too old or too many. It runs before the commands of an
// entry, so the requests of that entry can exceed the limits until the next entry.
func (s *State) dropOldRequests() {
	t := &s.requests
	windowNs := s.core.Settings.GetRequestWindowNs()
	maxRecords := int(s.core.Settings.GetRequestTableSize())
	dropped := 0
	for _, r := range t.byAge {
		isTooOld := r.ClockNs+windowNs < s.core.ClockNs
		isTableTooLarge := len(t.byAge)-dropped > maxRecords || t.bytes > maxRequestBytes
		if !isTooOld && !isTableTooLarge {
			break
		}
		delete(t.byID, string(r.Id))
		t.count(r, -1)
		s.entry.digest.dropped("request", r)
		s.core.LastRequestDropped = max(s.core.LastRequestDropped, r.Number)
		dropped++
	}
	clear(t.byAge[:dropped])
	t.byAge = t.byAge[dropped:] // the next reallocation frees the memory
}
