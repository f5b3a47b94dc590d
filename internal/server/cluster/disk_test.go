package cluster

import "testing"

func TestFullGoesByWhatALeaderHasHeard(t *testing.T) {
	short := &ShortDisk{Free: 1, Reserve: 2}
	cfg := newStation(t, "a~1", 3).cfg
	cfg.Disk = func() (*ShortDisk, string, float64) { return short, "", 0 }
	d, err := Load(cfg)
	if err != nil {
		t.Fatal(err)
	}
	d.peers = deaf{}
	want := func(full bool, when string) {
		t.Helper()
		if got := d.OutOfRoom([]string{"a~1", "b~1", "c~1"}); got != full {
			t.Errorf("%s: full is %v", when, got)
		}
	}
	d.hear(Hello{ServerID: "b~1"})
	d.hear(Hello{ServerID: "c~1", Short: short})
	own := d.hello()
	want(false, "this node has not reported its disk")
	d.send(own)
	want(true, "two nodes have reported short disks")
	d.hear(Hello{ServerID: "c~1"})
	want(false, "the other one has room again")
	d.setUp("c~1", false, false)
	want(true, "the other one is down")
}
