package kubeundo

import (
	"encoding/json"
	"testing"

	"github.com/varve-net/varve/internal/kit/objectpatch"
	"github.com/varve-net/varve/log/eventpb"
)

func TestATemplateGivesNoPortOfAnInitContainer(t *testing.T) {
	const text = `{"spec": {
		"initContainers": [{"ports": [{"name": "http", "containerPort": 9000}]}],
		"containers": [{"ports": [{"name": "http", "containerPort": 8080}]}]}}`
	var template objectpatch.Object
	if err := json.Unmarshal([]byte(text), &template); err != nil {
		t.Fatal(err)
	}
	at := func(port uint32) *eventpb.EndpointUpdated {
		return &eventpb.EndpointUpdated{NamedPorts: []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: port}}}
	}
	if !gives(template, at(8080), at(9000)) {
		t.Error("the template does not give the app's port")
	}
	if gives(template, at(9000), at(7000)) {
		t.Error("the template gives the init container's port")
	}
}
