// Package timing counts how long things take, cheaply enough for the path of every append.
//
// A [Histogram] has fixed buckets and no lock. A [Moment] is a reading of the monotonic clock.
package timing
