//! The replacement clock functions and the calling conventions for AArch64. See `x86_64.rs` for the
//! contract of each item.

pub(in crate::clock::vdso) use libc::user_regs_struct as Registers;

pub(in crate::clock::vdso) const FUNCTIONS: [&str; 2] =
    ["__kernel_clock_gettime", "__kernel_gettimeofday"];

/// `svc #0`.
pub(in crate::clock::vdso) const SYSTEM_CALL: &[u8] = &[0x01, 0x00, 0x00, 0xd4];

pub(in crate::clock::vdso) const ALIGNMENT: usize = 4;

/// `brk #0`.
pub(in crate::clock::vdso) const BREAKPOINT: &[u8] = &[0x00, 0x00, 0x20, 0xd4];

pub(in crate::clock::vdso) const JUMP: usize = 16;

// Position-independent code that is copied into the target. It may clobber x0 to x17.
std::arch::global_asm!(
    r#"
    .pushsection .rodata.deposed_clock, "a", @progbits
    .balign 8
    .globl deposed_clock_code
deposed_clock_code:
    .quad 0                                     // the address of the cell
    .long .Ldeposed_gettime - deposed_clock_code
    .long .Ldeposed_gettimeofday - deposed_clock_code

.Ldeposed_gettime:                              // w0: clock, x1: struct timespec
    mov w9, w0
    mov x8, #113                                // clock_gettime
    svc #0
    cbnz x0, 2f
    cbz w9, 1f                                  // CLOCK_REALTIME
    cmp w9, #5                                  // CLOCK_REALTIME_COARSE
    b.eq 1f
    cmp w9, #11                                 // CLOCK_TAI
    b.ne 2f
1:  ldp x10, x11, [x1]
    mov x12, #0xca00                            // 1000000000
    movk x12, #0x3b9a, lsl #16
    madd x10, x10, x12, x11
    mov x15, x30
    bl .Ldeposed_move
    mov x30, x15
    stp x10, x11, [x1]
    mov x0, #0
2:  ret

.Ldeposed_gettimeofday:                         // x0: struct timeval or null, x1: time zone
    mov x7, x0
    mov x8, #169                                // gettimeofday
    svc #0
    cbnz x0, 3f
    cbz x7, 3f
    ldp x10, x11, [x7]
    mov x12, #0xca00
    movk x12, #0x3b9a, lsl #16
    mov x13, #1000
    mul x11, x11, x13
    madd x10, x10, x12, x11
    mov x15, x30
    bl .Ldeposed_move
    mov x30, x15
    mov x13, #1000
    udiv x11, x11, x13
    stp x10, x11, [x7]
    mov x0, #0
3:  ret

.Ldeposed_move:                                 // x10: the kernel's time in ns; then x10: s, x11: ns
    adr x16, deposed_clock_code
    ldr x16, [x16]
4:  ldar x17, [x16]
    add x14, x16, x17, lsl #5
    ldp x11, x12, [x14, #64]
    ldr x13, [x14, #80]
    dmb ishld
    ldr x9, [x16]
    cmp x9, x17
    b.ne 4b
    sub x12, x10, x12
    mul x9, x12, x13
    smulh x12, x12, x13
    extr x9, x12, x9, #32
    add x10, x10, x9
    adds x10, x10, x11
    csel x10, x10, xzr, pl                      // before 1970: the kernel has no such time either
    mov x12, #0xca00
    movk x12, #0x3b9a, lsl #16
    udiv x9, x10, x12
    msub x11, x9, x12, x10
    mov x10, x9
    ret

    .org deposed_clock_code + {size}
    .popsection
"#,
    size = const super::CODE_SIZE,
);

/// `ldr x16, #8; br x16`, before the address.
const LOAD_AND_BRANCH: [u8; 8] = [0x50, 0x00, 0x00, 0x58, 0x00, 0x02, 0x1f, 0xd6];

/// Encodes a jump through the scratch register x16.
pub(in crate::clock::vdso) fn jump(to: u64) -> [u8; JUMP] {
    let mut bytes = [0; JUMP];
    bytes[..8].copy_from_slice(&LOAD_AND_BRANCH);
    bytes[8..].copy_from_slice(&to.to_le_bytes());
    bytes
}

pub(in crate::clock::vdso) fn jump_target(bytes: &[u8]) -> Option<u64> {
    let to = u64::from_le_bytes(bytes.get(8..16)?.try_into().ok()?);
    bytes.starts_with(&jump(to)).then_some(to)
}

pub(in crate::clock::vdso) fn prepare_system_call(
    registers: &mut Registers,
    instruction: u64,
    number: libc::c_long,
    arguments: [u64; 6],
) {
    registers.pc = instruction;
    registers.regs[8] = number as u64;
    registers.regs[..6].copy_from_slice(&arguments);
}

pub(in crate::clock::vdso) fn prepare_call(
    registers: &mut Registers,
    function: u64,
    arguments: [u64; 2],
    stack_end: u64,
    return_to: u64,
) {
    registers.pc = function;
    registers.sp = stack_end;
    registers.regs[30] = return_to;
    registers.regs[..2].copy_from_slice(&arguments);
}

pub(in crate::clock::vdso) fn return_on_stack(_stack_end: u64) -> Option<u64> {
    None
}

pub(in crate::clock::vdso) fn returned(registers: &Registers) -> i64 {
    registers.regs[0] as i64
}

pub(in crate::clock::vdso) fn position(registers: &Registers) -> (u64, u64) {
    (registers.pc, registers.sp)
}

/// A signal frame stores PSTATE right after the program counter.
pub(in crate::clock::vdso) fn is_saved_position(words: &[u64]) -> bool {
    const MODE: u64 = 0x1f;
    matches!(words, [_, state, ..] if state >> 32 == 0 && state & MODE == 0)
}
