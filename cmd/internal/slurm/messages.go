package slurm

// A Message is an error in Slurm's own words. Scripts and clients search for these, so they keep
// their spelling. An error may wrap one, and add the remedy.
type Message string

func (m Message) Error() string { return string(m) }

// The messages that Muster shares with Slurm.
const (
	ErrNoJob       Message = "Invalid job id specified"
	ErrNoSelection Message = "No job identification provided"
	ErrPending     Message = "Job is pending execution"
	ErrNotPending  Message = "Job is no longer pending execution"
	ErrFinished    Message = "Job has already finished"
	ErrKill        Message = "Kill job error on job id"
	ErrDenied      Message = "Access/permission denied"
	ErrOpen        Message = "Unable to open file"
	ErrJobState    Message = "Invalid job state specified"
	ErrNodeState   Message = "Bad state string"
	ErrField       Message = "Invalid field requested"
	ErrTime        Message = "Invalid time specification"
)
