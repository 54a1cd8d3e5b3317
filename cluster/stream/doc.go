// Package stream carries the log from voters to all other nodes, over NATS. Each voter has a Publisher, and
// each worker has a Source, which follows one voter at a time. The voters' NATS servers are independent: they
// have no routes between each other, no JetStream and no port of their own. docs/log/stream-protocol.md describes the
// protocol for followers in other languages.
//
//	Subject               From       Message
//	varve.log.records     publisher  records as they are committed: one or more blocks
//	varve.log.head        publisher  Head as JSON, each second
//	varve.ask.NAME.head   follower   asks for a Head now
//	varve.ask.NAME.read   follower   readRequest; the answer is blocks
//	varve.ask.NAME.state  follower   stateRequest; the answer is a piece of a state
//	varve.to.NAME.>       publisher  answers to the follower NAME
//
// NAME is 32 random hexadecimal digits. A follower chooses it for each connection, and sends it as its user
// name. So nobody else can ask or get answers in its place. A follower may subscribe to varve.log.* and
// varve.to.NAME.>, and publish varve.ask.NAME.*.
//
// A block has the format of packed segments in package history. It contains its first revision, and the chain
// values before and after it.
//
// Under load, groups of followers get their records in turn: see group and Publisher.round.
//
// A voter never waits for a follower. If a follower is too slow, messages to it are dropped. It sees the gap
// in the revisions, and reads the missing records. It reads records from before its connection in the same
// way.
package stream
