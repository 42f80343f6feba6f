// What a worker or the ledger would refuse in a job, as far as its sender can know.

extension JobDocument {
    /// Why the job would be refused after it was sent, or nil.
    func flawInContent(for entrance: JobEntrance, payloadBytesMax: Int?) -> String? {
        if let flaw = payloadBytesMax.flatMap({ flaw(inSizeOver: $0) }) {
            switch entrance {
            case .send, .transaction:
                return flaw + ". If your fleet has a higher limit, give it to the client as 'payloadBytesMax'"
            case .enqueue, .call, .schedule: return flaw
            }
        }
        if let flaw = job.producer.flatMap({ Job.flaw(inShortText: $0) }) { return "the name of its producer \(flaw)" }
        switch entrance {
        case .transaction, .enqueue, .call: if let flaw = flawInJSONB { return flaw }
        case .send, .schedule: break
        }
        // A middleware can have given the job another type, which we do not know.
        guard let parameters = job.origin.parameters, parameters.type == job.type else { return nil }
        do { try Self.read(job.payload, as: parameters) } catch {
            return "a worker could not read its payload as \(parameters): \(error.explanation)"
        }
        return nil
    }

    /// Why the payload is too large; nil if it is not.
    package func flaw(inSizeOver bytesMax: Int) -> String? {
        guard job.payload.count > bytesMax else { return nil }
        return
            "the payload has \(job.payload.count) bytes, but at most \(bytesMax) are allowed (limits.payload_bytes); "
            + "store large data elsewhere, and let the job fetch it"
    }

    /// Whether the job would expire during its delay, if it were stored now.
    package var expiresInDelay: Bool {
        guard let time = job.expiry?.time, let delay, delay > .zero else { return false }
        return time <= WallClock.milliseconds + delay.milliseconds
    }

    /// A type can write what it cannot read. For example, its `CodingKeys` can differ, or a middleware can have changed the payload.
    private static func read<Parameters: JobParameters>(_ payload: [UInt8], as type: Parameters.Type) throws {
        try PayloadCoding.decode(type, from: payload).validate()
    }

    /// `gaia.enqueue` takes the payload as a `jsonb` object. Its error would abort the sender's transaction.
    private var flawInJSONB: String? {
        guard payload.utf8.first == UInt8(ascii: "{") else {
            return "the payload must be a JSON object; make the parameters a struct"
        }
        var rest = payload.utf8[...]
        while let backslash = rest.firstIndex(of: UInt8(ascii: "\\")) {
            rest = rest[backslash...].dropFirst()
            if rest.starts(with: "u0000".utf8) {
                return "the payload has a NUL character, which PostgreSQL cannot take; put binary data into a Data"
            }
            rest = rest.dropFirst()
        }
        return nil
    }
}
