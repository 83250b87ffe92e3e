package fsm

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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

func nanoseconds(ns int64) time.Duration { return time.Duration(ns) }

// clip bounds a text that is stored.
func clip(text string) string { return clipTo(text, maxText) }

func clipTo(text string, most int) string {
	if len(text) <= most {
		return text
	}
	cut := most - len("…")
	for cut > 0 && text[cut]&0xC0 == 0x80 { // not within a rune
		cut--
	}
	return text[:cut] + "…"
}

// clipLines bounds the last lines of a program that are stored. It keeps the end, which says what
// went wrong.
func clipLines(lines string, most int) string {
	if len(lines) <= most {
		return lines
	}
	cut := len(lines) - most + len("…")
	for cut < len(lines) && lines[cut]&0xC0 == 0x80 { // not within a rune
		cut++
	}
	return "…" + lines[cut:]
}

func refuse(reason musterv1.Reason, format string, args ...any) *musterv1.Outcome {
	return refuseField(reason, "", format, args...)
}

func refuseField(reason musterv1.Reason, field, format string, args ...any) *musterv1.Outcome {
	return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: &musterv1.Refusal{
		Reason: reason, Field: field, Message: clip(fmt.Sprintf(format, args...)),
	}}}
}

// refuseNumber is refuse for a caller that may send its request again with the state's present
// number.
func (s *State) refuseNumber(reason musterv1.Reason, format string, args ...any) *musterv1.Outcome {
	o := refuse(reason, format, args...)
	o.GetRefusal().Number = s.core.Number
	return o
}
