extension BidirectionalCollection<UInt8> {
    /// How many bytes at the end belong to a UTF-8 character that is cut off.
    package var cutCharacterBytes: Int {
        let continuations = reversed().prefix(3).prefix { $0 & 0xC0 == 0x80 }.count
        guard let lead = dropLast(continuations).last, lead >= 0xC0 else { return 0 }
        let length = lead >= 0xF0 ? 4 : lead >= 0xE0 ? 3 : 2
        return continuations + 1 < length ? continuations + 1 : 0
    }
}
