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
        case .transaction, .enqueue, .call: if let flaw = flawInJSONB(bytesMax: payloadBytesMax) { return flaw }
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
    private func flawInJSONB(bytesMax: Int?) -> String? {
        guard payload.utf8.first == UInt8(ascii: "{") else {
            return "the payload must be a JSON object; make the parameters a struct"
        }
        let bytes = Array(payload.utf8)
        var (index, size, isInString, hasUnits) = (0, bytes.count, false, false)
        while index < bytes.count {
            switch Unicode.Scalar(bytes[index]) {
            case "\"": isInString.toggle()
            case "\\":
                index += 1
                if bytes[index...].starts(with: "u0000".utf8) {
                    return "the payload has a NUL character, which PostgreSQL cannot take; put binary data into a Data"
                }
                hasUnits = hasUnits || bytes[index...].first == UInt8(ascii: "u")
            case "0"..."9" where !isInString:
                let number = bytes[index...].prefix { !",]}".utf8.contains($0) }
                guard let length = Self.lengthInJSONB(of: number) else {
                    return
                        "the payload has the number \(String(decoding: number.prefix(30), as: UTF8.self)), which has too many "
                        + "digits for PostgreSQL; send it as a string"
                }
                size += length - number.count
                index += number.count - 1
            default: break
            }
            index += 1
        }
        if hasUnits, let half = UnpairedSurrogates(in: bytes).first {
            return
                "the payload has half of a surrogate pair, \(half), which PostgreSQL cannot take; it was probably cut in the "
                + "middle of an emoji, so cut it between two characters"
        }
        guard let bytesMax, size > bytesMax else { return nil }
        return
            "PostgreSQL writes numbers such as 1e300 with all their digits. Then the payload has \(size) bytes, but at most "
            + "\(bytesMax) are allowed (limits.payload_bytes); send such numbers as strings"
    }

    /// The length of a number without its sign, as PostgreSQL writes it. Nil if its type `numeric` cannot hold the number.
    private static func lengthInJSONB(of number: ArraySlice<UInt8>) -> Int? {
        let (wholeMax, fractionMax, exponentMax) = (131_072, 16_383, Int(Int32.max / 2))
        let digits = number.prefix { $0 | 0x20 != UInt8(ascii: "e") }
        let power = number.dropFirst(digits.count + 1)
        guard let exponent = power.isEmpty ? 0 : Int(String(decoding: power, as: UTF8.self)),
            exponent.magnitude < exponentMax
        else { return nil }
        let point = digits.prefix { $0 != UInt8(ascii: ".") }.count
        let significant = digits.filter { $0 != UInt8(ascii: ".") }.drop { $0 == UInt8(ascii: "0") }.count
        let scale = max(0, digits.count - point - 1) - exponent
        let whole = significant == 0 ? 1 : max(1, significant - scale)
        guard whole <= wholeMax, scale <= fractionMax else { return nil }
        return scale > 0 ? whole + 1 + scale : whole
    }
}
