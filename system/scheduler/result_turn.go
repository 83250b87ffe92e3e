package scheduler

// AwaitsTurn reports whether the world at an index of the queue waits because the room that it
// could use goes to an earlier world.
func (r *Result) AwaitsTurn(i int) bool {
	if why := r.Queue[i].reason; why != nil {
		isRoomReserved := why.kind == isBehind || why.kind == isBehindInTeam || why.kind == isBehindOwn
		lacksVictims := why.victimsAreReserved && !why.isReserved
		if !isRoomReserved && !lacksVictims {
			return false
		}
	}
	impossible, _ := r.WhyImpossible(i)
	return impossible == ""
}
