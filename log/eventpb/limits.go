// Package eventpb contains the events of the log, generated from event.proto, and their limits.
//
// A client sets only the payload of an event:
//
//	set := &eventpb.NamespaceSet{Name: "shop", Labels: map[string]string{"team": "sales"}}
//	event := &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}}
package eventpb

// MaxNameAddresses is the largest number of addresses in a DnsObserved, in a DnsCollected or
// in a list of a DnsName. More addresses are split into several of them.
const MaxNameAddresses = 4096
