WAYS_TESTS := ^Test(SSH|Forward|Shell|Submitit)

.PHONY: test-ways test-ways-short bench-ways

test-ways: build ## run the long forms of the tests of SSH, forward, shell and submitit: three minutes
	MUSTER_LONG=1 MUSTER_TEST_BINARY='$(CURDIR)/muster' go test -vet=off -count=1 -timeout 15m \
		-run '$(WAYS_TESTS)' ./cmd/testing/e2e/process

test-ways-short: WAYS_TESTS := TestForward_LeavesALostHost|TestForward_FollowsAJobThatRestarts|TestSSH_PreemptedTask
test-ways-short: test-ways ## run only the tests of SSH and forward that test-real skips

bench-ways: build ## compare SSH into a job with sshd on loopback, and measure 100 streams; needs openssh-server: two minutes
	go run ./cmd/testing/bench ways $(WAYS)
