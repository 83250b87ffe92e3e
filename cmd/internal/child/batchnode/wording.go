package batchnode

import "regexp"

// identityOfHang returns the part of a finding that stays while its hang lasts.
func identityOfHang(finding string) string {
	changing := regexp.MustCompile(` waited (in it )?for .*| for \d[\d.hms]*`)
	return changing.ReplaceAllString(finding, "")
}
