package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// ForecastJob returns when a job would start if the caller submitted it now. It creates nothing,
// and does not send the job's environment, secret variables or receiver of events.
func (c *Cluster) ForecastJob(ctx context.Context, req *musterv1.ForecastJobRequest) (*musterv1.ForecastJobResponse, error) {
	req = proto.CloneOf(req)
	removeSecrets(req.GetWorld().GetSpec())
	if job := req.GetJob().GetSpec(); job != nil {
		job.Environment = nil
		for _, role := range job.Roles {
			removeSecrets(role.GetWorld())
		}
	}
	return do(ctx, c.client, call{op: "forecast job", read: true, slow: true}, rpc(newJobs, jobService.ForecastJob, req))
}

// removeSecrets removes the confidential parts of a spec, which may be nil.
func removeSecrets(spec *musterv1.WorldSpec) {
	if spec == nil {
		return
	}
	spec.Environment, spec.Notify = nil, ""
	if spec.Exec != nil {
		spec.Exec.Secrets = nil
		spec.Exec.Script, spec.Exec.PinnedScript = "", nil // the script is part of the environment
	}
}
