package fsm

import (
	"bytes"
	"crypto/sha256"

	"google.golang.org/protobuf/proto"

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

// once applies a request unless its id is known. A known id gets the same answer again, also if
// that was a refusal.
func (s *State) once(meta *musterv1.RequestMeta, body proto.Message, apply func() *musterv1.Outcome) *musterv1.Outcome {
	number := s.draw()
	if out := checkRequest(meta.GetId(), proto.Size(body)); out != nil {
		return out
	}
	sum := requestSum(s.entry.rights, body)
	if r := s.requests.byID[string(meta.GetId())]; r != nil {
		return s.repeated(r, sum)
	}
	if out := s.refuseOld(meta); out != nil {
		return out
	}
	_, revokes := body.(*musterv1.RevokeRequest) // a team must be able to stop the thief who has used up its share
	full := s.checkRequestShare()
	if full != nil && !revokes {
		return full
	}
	outcome := apply()
	if full == nil && outcome.GetRefusal().GetReason() != musterv1.Reason_REASON_DROPPED {
		s.remember(meta.GetId(), sum, outcome, number)
	}
	return outcome
}

// isRetry reports whether once has answered this very request of this caller. An invitation has the
// name of its identity, and all passes have none, so neither proves who has asked.
func (s *State) isRetry(r Rights, request proto.Message) bool {
	q, hasID := request.(interface{ GetMeta() *musterv1.RequestMeta })
	if !hasID || r.is(musterv1.Caller_KIND_INVITATION) || r.owner() == "" && !r.IsAdmin() {
		return false
	}
	answered := s.requests.byID[string(q.GetMeta().GetId())]
	return answered != nil && bytes.Equal(answered.Body, requestSum(r, request))
}

// requestSum includes the caller, so that no other one gets the answer.
func requestSum(r Rights, request proto.Message) []byte {
	return append(bodySum(request), r.owner()...)
}

// refuseOld refuses a request whose record may have been dropped.
func (s *State) refuseOld(meta *musterv1.RequestMeta) *musterv1.Outcome {
	if issued := meta.GetIssued(); issued == 0 || issued >= s.core.LastRequestDropped {
		return nil
	}
	return s.refuseNumber(musterv1.Reason_REASON_REQUEST_TOO_OLD,
		"the request was first sent before the oldest one still remembered: it may have been applied already; "+
			"if you know it was not, send it again with issued = %d", s.core.Number)
}

// numbered returns j with a number. If it has none, that is the number of the command in which its
// nonce first arrived.
func (s *State) numbered(j *musterv1.JoinRequest, number uint64) *musterv1.JoinRequest {
	if j.Issued != 0 {
		return j
	}
	j = proto.CloneOf(j)
	if r := s.requests.byID[string(j.Nonce)]; r != nil {
		j.Issued = r.Number
	} else {
		j.Issued = number
		s.remember(j.Nonce, nil, &musterv1.Outcome{}, number)
	}
	return j
}

// repeated returns the remembered answer, or a refusal if the id was used for another request.
func (s *State) repeated(r *musterv1.RequestRecord, sum []byte) *musterv1.Outcome {
	if !bytes.Equal(r.Body, sum) {
		return refuseField(musterv1.Reason_REASON_REQUEST_ID_REUSED, "meta.id",
			"the request id was used before for another request: draw a new one")
	}
	out := &musterv1.Outcome{}
	if err := proto.Unmarshal(r.Outcome, out); err != nil {
		panic(err) // remember wrote it
	}
	return out
}

func (s *State) remember(id, sum []byte, outcome *musterv1.Outcome, number uint64) {
	r := &musterv1.RequestRecord{Id: id, Body: sum, Outcome: encoded(outcome), Number: number, ClockNs: s.core.ClockNs, Team: s.entry.rights.account()}
	s.requests.add(r)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Request{Request: r}})
}

// bodySum returns a checksum of a request without its meta field. It distinguishes requests with
// the same id.
func bodySum(m proto.Message) []byte {
	c := proto.Clone(m)
	if f := c.ProtoReflect().Descriptor().Fields().ByName("meta"); f != nil {
		c.ProtoReflect().Clear(f)
	}
	sum := sha256.Sum256(append([]byte(c.ProtoReflect().Descriptor().FullName()+"\x00"), encoded(c)...))
	return sum[:16]
}

func encoded(m proto.Message) []byte {
	b, err := deterministic.Marshal(m)
	if err != nil {
		panic(err) // invalid UTF-8, which the checks of requests refuse
	}
	return b
}
