// Package findingpb has the statements of which answers and their doubts consist. A program reads the kind and the
// fields of a [Finding]. Its text is for people, and may change.
//
// This finds the nodes that an answer lacks:
//
//	for _, doubt := range doubts {
//		if doubt.Kind == "node-silent" {
//			fmt.Println("no answer from", doubt.Nodes)
//		}
//	}
package findingpb
