package metrics

// ofUploads has the columns name, kind, labels, help and the function that reads the values.
var ofUploads = []metric{
	{"muster_uploads", gauge, nil,
		"Archives of uploaded directories in the state.", value(func(s *Sample) int { return s.Uploads.Archives })},
	{"muster_upload_bytes", gauge, nil,
		"Size of those archives.", value(func(s *Sample) uint64 { return s.Uploads.Bytes })},
	{"muster_upload_space_bytes", gauge, nil,
		"Value of the setting upload-space.", value(func(s *Sample) uint64 { return s.Uploads.Space })},
	{"muster_uploads_missing", gauge, nil,
		"Archives that this node has not fetched yet.", value(func(s *Sample) int { return s.Uploads.Missing })},
	{"muster_uploads_damaged_total", counter, nil,
		"Copies of archives that this node has found damaged.", value(func(s *Sample) int { return s.Uploads.Damaged })},
	{"muster_upload_worlds_at_risk", gauge, []string{"copies"},
		"On the leader: worlds whose archive is on a minority of the voters, or on no server. 0 on other nodes.", func(s *Sample, out emit) {
			out(float64(len(s.Uploads.Census.Short)), "minority")
			out(float64(len(s.Uploads.Census.Lost)), "none")
		}},
}
