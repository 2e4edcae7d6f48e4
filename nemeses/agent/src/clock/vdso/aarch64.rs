//! The wrappers of the clock functions and the calling conventions for AArch64. See `x86_64.rs` for the
//! contract of each item.

use libc::user_regs_struct as Registers;

pub(in crate::clock) const FUNCTIONS: [&str; 2] =
    ["__kernel_clock_gettime", "__kernel_gettimeofday"];

/// `svc #0`.
pub(in crate::clock) const SYSTEM_CALL: &[u8] = &[0x01, 0x00, 0x00, 0xd4];

pub(in crate::clock) const ALIGNMENT: usize = 4;

std::arch::global_asm!(
    r#"
    .pushsection .rodata.deposed_clock, "a", @progbits
    .balign 8
    .globl deposed_clock_code
deposed_clock_code:
.Ldeposed_code:
    .quad 0                                     // the address of the real clock_gettime
    .long .Ldeposed_gettime - .Ldeposed_code
    .long .Ldeposed_gettimeofday - .Ldeposed_code

.Ldeposed_gettime:                              // w0: clock, x1: struct timespec
    cmp w0, #11                                 // CLOCK_TAI has the highest id
    b.ls 2f
    ldr x16, .Ldeposed_code
    br x16
2:  stp x29, x30, [sp, #-48]!
    mov x29, sp
    stp x19, x20, [sp, #16]
    stp x21, x22, [sp, #32]
    mov w19, w0
    mov x20, x1
    adr x22, .Ldeposed_code
    add x22, x22, #{page}
3:  ldarb w21, [x22]
    tbnz w21, #0, 3b                            // odd during an update
    mov w0, w19
    mov x1, x20
    ldr x16, .Ldeposed_code
    blr x16
    cbnz w0, 4f
    ldp x10, x11, [x20]
    mov x12, #0xca00                            // 1000000000
    movk x12, #0x3b9a, lsl #16
    madd x10, x10, x12, x11                     // t, the kernel's time in ns
    add x14, x22, x19, lsl #5
    ldp x11, x15, [x14, #64]                    // the clock's offset, base and rate
    ldr x13, [x14, #80]
    dmb ishld
    ldrb w9, [x22]
    cmp w9, w21
    b.ne 3b
    sub x15, x10, x15
    mul x9, x15, x13
    smulh x15, x15, x13
    extr x9, x15, x9, #32
    add x11, x11, x9                            // offset + (t - base) * rate
    adr x14, .Ldeposed_code
    add x14, x14, #{offsets}
    str x11, [x14, x19, lsl #3]
    adds x10, x10, x11
    csel x10, x10, xzr, pl                      // before 1970: the kernel has no such time either
    udiv x9, x10, x12
    msub x11, x9, x12, x10
    stp x9, x11, [x20]
4:  ldp x19, x20, [sp, #16]
    ldp x21, x22, [sp, #32]
    ldp x29, x30, [sp], #48
    ret

.Ldeposed_gettimeofday:                         // x0: struct timeval or null, x1: time zone or null
    cbz x1, 2f
    str xzr, [x1]
2:  cbz x0, 3f
    stp x0, x30, [sp, #-16]!
    mov x1, x0
    mov w0, #0
    bl .Ldeposed_gettime
    ldp x0, x30, [sp], #16
    ldr x11, [x0, #8]
    mov x13, #1000
    udiv x11, x11, x13
    str x11, [x0, #8]
3:  mov x0, #0
    ret

    .org .Ldeposed_code + {size}
    .popsection
"#,
    size = const super::CODE_SIZE,
    page = const super::CLOCK_PAGE_AT,
    offsets = const super::OFFSETS_AT,
);

pub(in crate::clock) fn prepare_system_call(
    registers: &mut Registers,
    instruction: u64,
    number: libc::c_long,
) {
    registers.pc = instruction;
    registers.regs[8] = number as u64;
}

pub(in crate::clock) fn argument(registers: &mut Registers, position: usize) -> &mut u64 {
    &mut registers.regs[position]
}

pub(in crate::clock) fn returned(registers: &Registers) -> i64 {
    registers.regs[0] as i64
}

pub(in crate::clock) fn set_returned(registers: &mut Registers, result: i64) {
    registers.regs[0] = result as u64;
}

pub(in crate::clock) fn interrupted_call(registers: &Registers) -> u64 {
    registers.regs[8]
}

pub(in crate::clock) fn stack_pointer(registers: &Registers) -> u64 {
    registers.sp
}

pub(in crate::clock) fn program_counter(registers: &Registers) -> u64 {
    registers.pc
}
