package form

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Submitter has the names of the person who has submitted a job. Each may be empty.
type Submitter struct {
	// Owner is the identity, and UnixUser the account that it is granted.
	Owner, UnixUser string
	// Claimed is the Unix name that the client has given.
	Claimed string
}

// mailName returns the address or the name by which mail reaches the person.
func (s Submitter) mailName() string {
	switch {
	case strings.Contains(s.Owner, "@"):
		return s.Owner
	case s.Owner == "" || s.Owner == "root": // several people may share the cluster's secret
		return cmp.Or(s.Claimed, s.Owner)
	}
	return cmp.Or(s.UnixUser, s.Owner)
}

// MailAddresses returns the addresses that Mail.to means, each once. domains has the domains that
// servers may send to, in lower case. The first one completes a name without "@".
func MailAddresses(to []string, by Submitter, domains []string) (addresses []string, _ error) {
	if len(domains) == 0 {
		return nil, errors.New("this cluster does not send email: use --notify, or ask an administrator to set up a mail relay")
	}
	if len(to) == 0 {
		to = []string{by.mailName()}
	}
	if err := fsm.ValidateMail(&musterv1.Mail{To: to, Occasions: []musterv1.Mail_Occasion{musterv1.Mail_OCCASION_END}}); err != nil {
		return nil, fmt.Errorf("%w, with --mail-user", err)
	}
	for _, recipient := range to {
		name, domain, _ := strings.Cut(recipient, "@")
		if slices.Contains(strings.Split(name, "."), "") { // RFC 5321, 4.1.2
			return nil, fmt.Errorf("%q is not a mail address: its name begins or ends with a dot, or has two in a row; "+
				"correct it with --mail-user", recipient)
		}
		domain = cmp.Or(strings.ToLower(domain), domains[0])
		if !slices.Contains(domains, domain) {
			return nil, fmt.Errorf("this cluster does not send email to %s: "+
				"set --mail-user to an address at %s", recipient, strings.Join(domains, " or "))
		}
		if address := name + "@" + domain; !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses, nil
}
