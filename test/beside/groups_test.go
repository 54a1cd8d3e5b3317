package beside

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testec2"
)

// Containers must be able to connect to a group's machines, from EC2 or from a file. If there is no new
// answer, the last one must stay in force.
func TestGroups(t *testing.T) {
	h := newHost(t)
	client, db := h.container("client", "172.17.0.3"), h.world.Addr.String()
	h.Echo(h.world.NS, 80, h.world.Addr)

	l := h.Listen(h.node.NS, "tcp", "127.0.0.1:0")
	ec2 := new(testec2.Server)
	server := &http.Server{Handler: ec2}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	for key, value := range testec2.Env("http://" + l.Addr().String()) {
		t.Setenv(key, value)
	}
	machines := []testec2.Machine{
		{ID: "i-1", Name: "db", Private: "192.0.2.201"}, {ID: "i-2", Name: "db", Private: "192.0.2.202"},
		{ID: "i-3", Name: "db", Private: "10.1.2.3", Public: db}, {ID: "i-4", Name: "web", Private: "192.0.2.204"},
	}
	ec2.Set(machines...)
	ec2.Refuse("", "RequestLimitExceeded")

	file := filepath.Join(h.node.Dir, "groups.yaml")
	h.start("--dns-proxy", "off", "--groups-interval", "200ms", "--groups-file", file)
	h.adopt(client)
	h.policy("client", `{"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": [{"toGroups": [{"aws": {"labels": {"Name": "db"}}}]}]}`)
	h.reaches("a machine on the second page", client.NS, h.world.Addr, true)
	h.Prints(h.node, "audit why -o wide --from client --to "+db+" --port 80", "i-3 (db), which is in group")

	ec2.Fail("UnauthorizedOperation")
	h.Prints(h.node, "status -o wide", "no new answer, so the last one is used for")
	h.reaches("a machine of the last answer", client.NS, h.world.Addr, true)
	ec2.Set(machines[:2]...)
	ec2.Fail("")
	h.reaches("a machine that has left", client.NS, h.world.Addr, false)
	h.Prints(h.node, "audit why -o wide --from client --to 192.0.2.202 --port 80", "192.0.2.202")

	database := testec2.Machine{ID: "eni-1", Name: "RDS", Private: db, Groups: []string{"sg-1"}}
	ec2.Set(database)
	h.policy("client", `{"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": [{"toGroups": [{"aws": {"securityGroupsIds": ["sg-1"]}}]}]}`)
	h.reaches("a database in a security group", client.NS, h.world.Addr, true)
	ec2.Deny("DescribeNetworkInterfaces")
	ec2.Set(database, testec2.Machine{ID: "i-5", Name: "new", Private: "192.0.2.205", Groups: []string{"sg-1"}})
	h.Prints(h.node, "status -o wide", "allow ec2:DescribeNetworkInterfaces")
	h.Prints(h.node, "audit why -o wide --from client --to 192.0.2.205 --port 80", "i-5 (new), which is in group")
	h.Prints(h.node, "audit why -o wide --from client --to "+db+" --port 80", "eni-1 (RDS), which is in group")

	h.Must(os.WriteFile(file, []byte("databases: {old: ["+db+"]}"), 0o600))
	h.policy("client", `{"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": [{"toGroups": [{"file": {"name": "databases"}}]}]}`)
	h.reaches("a machine of the file", client.NS, h.world.Addr, true)
	h.Prints(h.node, "audit why -o wide --from client --to "+db+" --port 80", "belongs to machine old")
}
