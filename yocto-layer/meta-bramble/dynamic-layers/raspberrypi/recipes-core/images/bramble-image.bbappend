# bootcode.bin is read from the first partition; everything that start.elf needs is in the slot.
BRAMBLE_CARD_FILES:append:rpi = " ${BOOTFILES_DIR_NAME}/bootcode.bin"
BRAMBLE_SLOT_FILES:append:rpi = " \
    ${BOOTFILES_DIR_NAME}/start.elf \
    ${BOOTFILES_DIR_NAME}/fixup.dat \
    ${BOOTFILES_DIR_NAME}/start4.elf \
    ${BOOTFILES_DIR_NAME}/fixup4.dat \
    ${@make_dtb_boot_files(d)} \
"
