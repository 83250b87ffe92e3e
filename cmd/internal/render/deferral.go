package render

import musterv1 "muster/proto/muster/v1"

// deferralPairs returns the lines for the hold and the begin time of a job, or of a request for
// one.
func deferralPairs(d *musterv1.Deferral) (pairs [][2]string) {
	if hold := d.GetHold(); hold != nil {
		until := joinGiven(" ", textIf(hold.Holder != "", "by "+hold.Holder+","), "until it is released")
		pairs = append(pairs, [2]string{"Held", OneLine(joinGiven(": ", until, hold.Reason))})
	}
	if d.GetBeginUnixMs() != 0 {
		pairs = append(pairs, [2]string{"Begin", UTCText(d.BeginUnixMs, "2006-01-02 15:04:05 UTC")})
	}
	return pairs
}
