import Glibc

/// One conversion of `iconv`.
struct Converter: ~Copyable {
    /// Why a conversion has stopped.
    enum Stop {
        case end
        /// The output has no room for the next character.
        case full
        /// The input ends inside a character.
        case cut
        case invalid
    }

    private let handle: iconv_t

    init(from source: TextEncoding, to target: TextEncoding) throws(TextError) {
        guard let handle = iconv_open(target.systemName, source.systemName), Int(bitPattern: handle) != -1 else {
            let reason = String(cString: strerror(errno))
            throw TextError(
                offset: 0,
                "this machine cannot convert \(source) to \(target) (\(reason)); install the C library's gconv modules")
        }
        self.handle = handle
    }

    deinit { iconv_close(handle) }

    /// Converts as much as it can. It removes that from `input`, writes it to `output` at `count`, and advances `count`.
    func convert(_ input: inout ArraySlice<UInt8>, into output: inout [UInt8], at count: inout Int) -> Stop {
        if input.isEmpty { return .end }
        if count == output.count { return .full }
        var (inputLeft, outputLeft) = (input.count, output.count - count)
        let (handle, start) = (handle, count)
        let code = input.withUnsafeBytes { source in
            output.withUnsafeMutableBytes { target -> Int32 in
                // `iconv` does not change its input, although its declaration says so.
                var from = UnsafeMutablePointer(mutating: source.baseAddress?.assumingMemoryBound(to: CChar.self))
                var to = target.baseAddress?.advanced(by: start).assumingMemoryBound(to: CChar.self)
                return iconv(handle, &from, &inputLeft, &to, &outputLeft) == -1 ? errno : 0
            }
        }
        input = input.suffix(inputLeft)
        count = output.count - outputLeft
        return code == 0 ? .end : code == E2BIG ? .full : code == EINVAL ? .cut : .invalid
    }
}
