package fsm

import (
	"math"
	"math/bits"

	musterv1 "muster/proto/muster/v1"
)

// This file has the arithmetic of accounts. The whole is always computed from the parts, and a sum
// stops growing before it would overflow.

// timePart is a part of a TimeAccount, which describes each.
type timePart int

const (
	partProductive timePart = iota
	partSaving
	partStarting
	partRepeated
	partStuck
	partRestarting
	partWaiting
	partRunning
	timeParts
)

// account has the milliseconds of each part.
type account [timeParts]uint64

// maxAccountBytes bounds an encoded account as a field: a tag, a length, the whole and its parts.
const maxAccountBytes = 3 + 11*(1+int(timeParts))

// accountOf returns the parts of a message, which may be nil.
func accountOf(m *musterv1.TimeAccount) account {
	return account{}.plus(account{
		partProductive: m.GetProductiveMs(),
		partSaving:     m.GetSavingMs(),
		partStarting:   m.GetStartingMs(),
		partRepeated:   m.GetRepeatedMs(),
		partStuck:      m.GetStuckMs(),
		partRestarting: m.GetRestartingMs(),
		partWaiting:    m.GetWaitingMs(),
		partRunning:    m.GetRunningMs(),
	})
}

func (a account) message() *musterv1.TimeAccount {
	return &musterv1.TimeAccount{
		TotalMs:      a.total(),
		ProductiveMs: a[partProductive],
		SavingMs:     a[partSaving],
		StartingMs:   a[partStarting],
		RepeatedMs:   a[partRepeated],
		StuckMs:      a[partStuck],
		RestartingMs: a[partRestarting],
		WaitingMs:    a[partWaiting],
		RunningMs:    a[partRunning],
	}
}

func (a account) total() (sum uint64) {
	for _, ms := range a {
		sum += ms
	}
	return sum
}

// plus returns the sum of two accounts, as far as its whole fits an int64.
func (a account) plus(more account) account {
	room := math.MaxInt64 - a.total()
	for part, ms := range more {
		added := min(ms, room)
		a[part] += added
		room -= added
	}
	return a
}

// take removes some milliseconds from a, in the proportion of its parts. a must have that many.
func (a *account) take(ms uint64) (taken account) {
	leftMs := a.total()
	for part, partMs := range a {
		taken[part] = prorate(ms, partMs, leftMs)
		a[part] -= taken[part]
		ms -= taken[part]
		leftMs -= partMs
	}
	return taken
}

// addAccounts returns a new message with the sum of two, or nil if both are nil.
func addAccounts(a, b *musterv1.TimeAccount) *musterv1.TimeAccount {
	if a == nil && b == nil {
		return nil
	}
	return accountOf(a).plus(accountOf(b)).message()
}

// prorate returns amount * part / whole without overflow. part must not exceed whole.
func prorate(amount, part, whole uint64) uint64 {
	if whole == 0 {
		return 0
	}
	high, low := bits.Mul64(amount, part)
	share, _ := bits.Div64(high, low, whole)
	return share
}
