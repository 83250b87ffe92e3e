# Submits a short job and a long one, reads the result of the first, and cancels the second.
options(batchtools.verbose = FALSE, batchtools.progress = FALSE)
library(batchtools)

registry <- makeRegistry("registry")
registry$cluster.functions <- makeClusterFunctionsSlurm("batchtools.tmpl")
batchMap(function(seconds) {
  Sys.sleep(seconds)
  Sys.getenv("SLURM_JOB_ACCOUNT")
}, c(0, 3600))
submitJobs()
stopifnot(waitForJobs(1, sleep = 1))
writeLines(paste("result:", loadResult(1)))
writeLines(paste("expired:", nrow(findExpired())))
writeLines(paste("killed:", killJobs(2)$killed))
