package base

import (
	"regexp"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// DetailOf returns the detail of the refusal that caused err, or nil. Older servers and rules give
// none, so it then goes by their words. Of the arguments it finds only the name of an unknown job.
func DetailOf(err error) *musterv1.Detail {
	refusal := client.RefusalOf(err)
	if refusal == nil || refusal.Detail != nil {
		return refusal.GetDetail()
	}
	for _, old := range oldRefusals {
		if old.reason != refusal.Reason {
			continue
		}
		match := regexp.MustCompile(old.pattern).FindStringSubmatch(refusal.Message)
		if match != nil {
			return &musterv1.Detail{Code: old.code, Args: match[1:]}
		}
	}
	return nil
}

// oldRefusals has the words of the releases up to v1.4.0. The first row that matches counts.
var oldRefusals = []struct {
	reason  musterv1.Reason
	pattern string
	code    musterv1.Detail_Code
}{
	{musterv1.Reason_REASON_NOT_FOUND, `there is no job ([^\s;:]+)`, musterv1.Detail_CODE_NO_SUCH_JOB},
	{musterv1.Reason_REASON_NOT_FOUND, `known of rank \d+ of job ([^\s;:]+)`, musterv1.Detail_CODE_NO_SUCH_RANK},
	{musterv1.Reason_REASON_ALREADY_EXISTS, `belongs to another team;`, musterv1.Detail_CODE_NAME_OF_OTHER_TEAM},
	{musterv1.Reason_REASON_NOT_ALLOWED, `belongs to another team;`, musterv1.Detail_CODE_NAME_OF_OTHER_TEAM},
	{musterv1.Reason_REASON_NOT_ALLOWED, ` belongs to `, musterv1.Detail_CODE_NAME_OF_OTHER_OWNER},
	{musterv1.Reason_REASON_CONTRADICTS, ` and differs`, musterv1.Detail_CODE_SPEC_DIFFERS},
	{musterv1.Reason_REASON_CONTRADICTS, `has not started yet`, musterv1.Detail_CODE_RANK_NOT_STARTED},
}

// withoutTokenAdvice returns the text of a server's refusal of a pass, up to its advice.
func withoutTokenAdvice(err error) string {
	failure, _, _ := strings.Cut(err.Error(), "; give the program a token in")
	return failure
}
