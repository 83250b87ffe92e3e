.PHONY: test-ways bench-ways

test-ways: build ## run the long forms of the tests of SSH, forward, shell and submitit: three minutes
	MUSTER_LONG=1 MUSTER_TEST_BINARY='$(CURDIR)/muster' go test -vet=off -count=1 -timeout 15m \
		-run '^Test(SSH|Forward|Shell|Submitit)' ./cmd/testing/e2e/process

bench-ways: build ## compare SSH into a job with sshd on loopback, and measure 100 streams; needs openssh-server: two minutes
	go run ./cmd/testing/bench ways $(WAYS)
