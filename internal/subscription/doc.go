// Package subscription sends the log to one reader, over any transport: the records that its filter keeps, marks with
// its position, and an error if the node has lost its leader (ADR 101).
//
// A reader of an object's stream also gets the changes of applies and restores (ADR 150).
package subscription
