package fsm

const (
	// A job that its owner runs again takes the request's logins for its images. Before, it kept the
	// logins of its submission.
	againRenewsLogins = version5
)
