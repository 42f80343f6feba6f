/// Says whether the memory, the descriptors, the threads or the tasks of a process grow, and where.
///
/// We split the samples into thirds, and compare the lowest value of each. Work in progress comes and goes, but a leak raises the lowest
/// value. A pool or a cache that fills raises it too, but then stops.
package struct LeakReport: Codable, Sendable {
    package enum Trend: String, Codable, Sendable {
        case level
        /// It grew, but hardly in the last third.
        case settled
        case grows
    }

    package struct Place: Codable, Sendable, Equatable {
        package let name: String
        package let growth: Int
    }

    package struct Resource: Codable, Sendable {
        package let name: String
        package let isBytes: Bool
        package let trend: Trend
        /// The lowest value in each third.
        package let lows: [Int]
        /// Where it has grown most. For memory, these are estimates.
        package let places: [Place]
    }

    package let resources: [Resource]
    package var hasGrowth: Bool { resources.contains { $0.trend == .grows } }

    package static let samplesMin = 3
    private static let placesMax = 5

    /// - Parameter samples: at least ``samplesMin``, at equal intervals.
    package init(_ samples: [ProcessUsage]) {
        precondition(samples.count >= Self.samplesMin)
        let size = samples.count / 3
        let thirds = [samples.prefix(size), samples.dropFirst(size).dropLast(size), samples.suffix(size)]
        /// - Parameter noise: smaller growth does not count.
        func resource(
            _ name: String, noise: Int, _ places: (ProcessUsage) -> [String: Int], bytes: ((ProcessUsage) -> Int)? = nil
        ) -> Resource {
            let lows = thirds.map { third in third.map { bytes?($0) ?? places($0).values.reduce(0, +) }.min() ?? 0 }
            let isSteady = lows[1] > lows[0] && 4 * (lows[2] - lows[1]) >= max(noise, lows[1] - lows[0])
            let trend: Trend = lows[2] - lows[0] <= noise ? .level : isSteady ? .grows : .settled
            func low(_ name: String, _ third: ArraySlice<ProcessUsage>) -> Int {
                third.map { places($0)[name] ?? 0 }.min() ?? 0
            }
            let grown = (trend == .level ? [] : Array(places(samples[samples.count - 1]).keys))
                .map { Place(name: $0, growth: low($0, thirds[2]) - low($0, thirds[0])) }
                .filter { $0.growth > 0 }.sorted { ($1.growth, $0.name) < ($0.growth, $1.name) }
            return Resource(
                name: name, isBytes: bytes != nil, trend: trend, lows: lows, places: Array(grown.prefix(Self.placesMax))
            )
        }
        resources = [
            resource("heap", noise: 1_000_000, \.heap, bytes: \.heapBytes),
            // The allocator keeps freed memory for reuse, so this moves in larger steps.
            resource(
                "private memory", noise: max(4_000_000, samples[0].privateBytes / 10),
                { $0.spare.merging(["the heap": $0.heapBytes]) { $1 } },
                bytes: \.privateBytes),
            resource("descriptors", noise: 4, \.descriptors), resource("threads", noise: 4, \.threads),
            resource("tasks", noise: 10, \.tasks),
        ]
    }
}
