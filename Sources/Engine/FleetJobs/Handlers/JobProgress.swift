/// The progress of a running job, as reported by its handler.
public struct JobProgress: Sendable, Equatable {
    /// From 0 to 1.
    public let fraction: Double
    /// A text for people.
    public let note: String?

    /// The longest note, in Unicode code points.
    package static let noteCharactersMax = 200

    package init(_ fraction: Double, _ note: String?) {
        self.fraction = fraction.isNaN ? 0 : max(0, min(fraction, 1))
        self.note = note?.repaired(lengthMax: Self.noteCharactersMax)
    }

    /// The JSON that is stored and published: `{"fraction": 0.5, "note": "…"}`.
    package var document: String {
        JSONWriter.object { json in
            json.member("fraction", json: "\((fraction * 10_000).rounded() / 10_000)")
            if let note { json.member("note", note) }
        }.text
    }
}
