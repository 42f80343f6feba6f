extension Sequence<String> {
    /// The entry that is most similar to a misspelt name, to suggest in an error message. Nil if none is similar.
    ///
    /// - Parameter mistakesMax: how many bytes can differ. The default depends on the length of the name.
    package func closest(to name: String, mistakesMax: Int? = nil) -> String? {
        let mistakesMax = mistakesMax ?? Swift.min(3, Swift.max(1, name.utf8.count / 4))
        let wanted = Array(name.lowercased().utf8)
        let ranked = lazy.filter { abs($0.utf8.count - wanted.count) <= mistakesMax }
            .map { (mistakes: mistakes(Array($0.lowercased().utf8), wanted), name: $0) }
        let best = ranked.min { ($0.mistakes, $0.name) < ($1.mistakes, $1.name) }
        return best.flatMap { $0.mistakes <= mistakesMax ? $0.name : nil }
    }
}

/// The Levenshtein distance: how many bytes to change, add or remove to turn one text into the other.
private func mistakes(_ left: [UInt8], _ right: [UInt8]) -> Int {
    var row = Array(0...right.count)
    for (i, byte) in left.enumerated() {
        var diagonal = row[0]
        row[0] = i + 1
        for j in right.indices {
            let substituted = diagonal + (byte == right[j] ? 0 : 1)
            diagonal = row[j + 1]
            row[j + 1] = min(substituted, row[j] + 1, row[j + 1] + 1)
        }
    }
    return row[right.count]
}
